//! The policies that a namespace's labels specify (`api/helpers.go`, `PolicyToEvaluate`).

use apiserver_objects_core::{FieldError, FieldPath};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::Namespace;

/// The minor version of the standard that `latest` stands for.
pub(super) const LATEST: u32 = 36;
pub(super) const PREFIX: &str = "pod-security.kubernetes.io/";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Privileged,
    Baseline,
    Restricted,
}

/// A level of the standard, as of one minor version of Kubernetes; `None` is the latest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Policy {
    pub(super) level: Level,
    pub(super) minor: Option<u32>,
}

/// The policies of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Policies {
    pub(super) enforce: Policy,
    pub(super) audit: Policy,
    pub(super) warn: Policy,
}

pub(super) const NONE: Policy = Policy {
    level: Level::Privileged,
    minor: None,
};

impl Level {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        }
    }

    pub(super) fn read(text: &str) -> Option<Self> {
        match text {
            "privileged" => Some(Self::Privileged),
            "baseline" => Some(Self::Baseline),
            "restricted" => Some(Self::Restricted),
            _ => None,
        }
    }
}

impl std::fmt::Display for Policy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let level = self.level.name();
        match self.minor {
            None => write!(f, "{level}:latest"),
            Some(minor) => write!(f, "{level}:v1.{minor}"),
        }
    }
}

/// Parses `latest` or `v1.N`, where N has no leading zeros.
pub(super) fn version(text: &str) -> Option<Option<u32>> {
    if text == "latest" {
        return Some(None);
    }
    let digits = text.strip_prefix("v1.")?;
    let plain = digits.bytes().all(|byte| byte.is_ascii_digit());
    let number = digits.parse().ok().filter(|_| plain)?;
    (digits == "0" || !digits.starts_with('0')).then_some(Some(number))
}

/// Parses a namespace's pod security labels, and returns the policies and any errors. An invalid level means
/// `restricted` for `enforce`, and `privileged` otherwise.
pub(super) fn from_namespace(namespace: &Value, defaults: Policies) -> (Policies, Vec<FieldError>) {
    let labels = Namespace::new(namespace).metadata().labels();
    let mut errors = Vec::new();
    let mut read = |mode: &str, mut policy: Policy| {
        let key = format!("{PREFIX}{mode}");
        let level = labels.get(&key);
        if let Some(text) = level {
            policy.level = Level::read(text).unwrap_or_else(|| {
                errors.push(error(
                    &key,
                    text,
                    "must be one of privileged, baseline, restricted",
                ));
                match mode {
                    "enforce" => Level::Restricted,
                    _ => Level::Privileged,
                }
            });
        }
        let key = format!("{key}-version");
        let given = labels.get(&key);
        if let Some(text) = given {
            policy.minor = version(text).unwrap_or_else(|| {
                errors.push(error(&key, text, "must be \"latest\" or \"v1.x\""));
                None
            });
        }
        (policy, level, given.is_some())
    };
    let (enforce, enforced, _) = read("enforce", defaults.enforce);
    let (audit, ..) = read("audit", defaults.audit);
    let (mut warn, warned, has_version) = read("warn", defaults.warn);
    // `warn` defaults to the enforced level, so users hear at once about Deployments whose pods
    // will be rejected.
    if warned.is_none() && enforced.and_then(Level::read).is_some() && enforce.level > warn.level {
        warn.level = enforce.level;
        if !has_version {
            warn.minor = enforce.minor;
        }
    }
    (Policies { enforce, audit, warn }, errors)
}

fn error(key: &str, text: &str, why: &str) -> FieldError {
    FieldError::invalid(&FieldPath::new("metadata.labels").key(key), text, why)
}
