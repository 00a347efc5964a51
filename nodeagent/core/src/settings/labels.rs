//! `--node-labels` and `--register-with-taints`.
//!
//! Follows `ValidateKubeletFlags` in `cmd/kubelet/app/options` and `pkg/util/taints` (1.36).

use super::{Problem, SettingError, each, pair};
use k8s_openapi::api::core::v1::Taint;
use kuberules::names::{is_dns1123_subdomain, label_value};
use std::collections::BTreeMap;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
/// Restricted label domains. In these, a node may set only the labels that `OWN_DOMAINS` and
/// `OWN_LABELS` allow.
const RESTRICTED: [&str; 2] = ["kubernetes.io", "k8s.io"];
const OWN_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];
const OWN_LABELS: [&str; 10] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
];

/// Reads entries like `disk=ssd`.
///
/// # Errors
/// When an entry isn't a valid label, or is one that a node may not set on itself.
pub fn node_labels<T: AsRef<str>>(entries: &[T]) -> Result<BTreeMap<String, String>, SettingError> {
    let mut labels = BTreeMap::new();
    each(entries, |entry| {
        let (key, value) = pair(entry, '=', "KEY=VALUE")?;
        check(key, value)?;
        let is_in = |domains: [&str; 2]| {
            let prefix = key.split_once('/').map_or("", |(prefix, _)| prefix);
            let mut rests = domains.iter().filter_map(|domain| prefix.strip_suffix(domain));
            rests.any(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        if is_in(RESTRICTED) && !is_in(OWN_DOMAINS) && !OWN_LABELS.contains(&key) {
            return Err(Problem::Rule(
                "a node may not give itself this label; set it with `kubectl label node`",
            ));
        }
        labels.insert(key.to_owned(), value.to_owned());
        Ok(())
    })?;
    Ok(labels)
}

/// Reads entries like `dedicated=db:NoSchedule` and `spot:NoExecute`.
///
/// # Errors
/// When an entry isn't a valid taint, or two have the same key and effect.
pub fn node_taints<T: AsRef<str>>(entries: &[T]) -> Result<Vec<Taint>, SettingError> {
    let mut taints: Vec<Taint> = Vec::new();
    each(entries, |entry| {
        let (label, effect) = pair(entry, ':', "KEY=VALUE:EFFECT or KEY:EFFECT")?;
        if !EFFECTS.contains(&effect) {
            return Err(Problem::NotOneOf {
                what: "the effect",
                allowed: EFFECTS.to_vec(),
            });
        }
        let (key, value) = label.split_once('=').unwrap_or((label, ""));
        check(key, value)?;
        if taints.iter().any(|t| t.key == key && t.effect == effect) {
            return Err(Problem::Rule("another taint has the same key and effect"));
        }
        taints.push(Taint {
            key: key.to_owned(),
            value: (!value.is_empty()).then(|| value.to_owned()),
            effect: effect.to_owned(),
            time_added: None,
        });
        Ok(())
    })?;
    Ok(taints)
}

fn check(key: &str, value: &str) -> Result<(), Problem> {
    let name = match key.split_once('/') {
        Some((prefix, name)) if is_dns1123_subdomain(prefix) => name,
        Some(_) => {
            return Err(Problem::Rule(
                "the prefix of the key must be a DNS name in lower case",
            ));
        }
        None => key,
    };
    if name.is_empty() || !label_value(name).is_empty() {
        return Err(Problem::Name("the name in the key"));
    }
    if !label_value(value).is_empty() {
        return Err(Problem::Name("the value"));
    }
    Ok(())
}
