//! Sorts the flags of kubeadm's components by what becomes of them.
//!
//! Values are read as Go's pflag reads them. A flag is reported, unless `trireme server` has one with the
//! same meaning, or a table here or the catalogue of kube-apiserver's flags says that Trireme behaves the
//! same without it.

use super::kubeadm::{API_SERVER, CONTROLLERS, Component, SCHEDULER};
use clap::{Arg, ArgAction};
use std::collections::{BTreeMap, BTreeSet};
use trireme_config::flags::names_file;
use trireme_config::kube_apiserver::catalogue::{self, Support};
use trireme_config::machine::Part;
use trireme_config::saved::role;

/// Flags that are read separately, or that only connect upstream's components with each other.
const REPLACED: &str = "advertise-address authentication-kubeconfig authorization-kubeconfig bind-address client-ca-file \
    cluster-name cluster-signing-cert-file cluster-signing-key-file encryption-provider-config etcd-cafile etcd-certfile \
    etcd-keyfile etcd-prefix etcd-servers kubeconfig kubelet-certificate-authority kubelet-client-certificate \
    kubelet-client-key leader-elect profiling requestheader-client-ca-file root-ca-file secure-port \
    service-account-key-file service-account-private-key-file service-account-signing-key-file tls-cert-file \
    tls-private-key-file use-service-account-credentials v";
/// Flags of kube-controller-manager that `trireme server` has too.
const CONTROLLER_FLAGS: &str = "cluster-cidr service-cluster-ip-range node-monitor-period node-monitor-grace-period \
    node-startup-grace-period node-eviction-rate secondary-node-eviction-rate large-cluster-size-threshold \
    unhealthy-zone-threshold";
/// Flags of kube-controller-manager and kube-scheduler that concern only their own processes and ports.
const PROCESS_FLAGS: &str = "leader-elect-* kube-api-* concurrent-* tls-* authentication-* authorization-* requestheader-* \
    contention-profiling log-* logging-format vmodule";
/// Flags whose values say what Trireme always does.
const BUILT_IN: &[(&str, &str)] = &[
    ("allocate-node-cidrs", "true"),
    ("configure-cloud-routes", "false"),
    ("controllers", "*,bootstrapsigner,tokencleaner"),
    ("enable-garbage-collector", "true"),
    ("endpoint-reconciler-type", "lease"),
    ("max-mutating-requests-inflight", "200"),
    ("max-requests-inflight", "400"),
    ("node-cidr-mask-size", "24"),
    ("node-cidr-mask-size-ipv4", "24"),
    ("node-cidr-mask-size-ipv6", "64"),
    ("request-timeout", "1m"),
    ("terminated-pod-gc-threshold", "12500"),
];
/// Flags that we know by another name.
const RENAMED: &[(&str, &str)] = &[
    ("cluster-cidr", "pod-cidr"),
    ("config", "scheduler-config"),
    ("service-cluster-ip-range", "service-cidr"),
];
/// Flags without which the cluster's addresses or tokens would be invalid, so they are never left out.
const ESSENTIAL: &str = "pod-cidr service-cidr service-account-issuer api-audiences";
/// What applies unless a manifest says otherwise: upstream's defaults where ours differ, and no built-in part
/// that would add objects to the cluster.
const DEFAULTS: &[(&str, &str)] = &[
    ("cni", "none"),
    ("default-not-ready-toleration-seconds", "300"),
    ("default-unreachable-toleration-seconds", "300"),
    ("disable", "load-balancer,dns,default-storage-class"),
    ("node-monitor-grace-period", "50s"),
    ("node-monitor-period", "5s"),
    ("service-cidr", "10.0.0.0/24"),
];
/// kube-apiserver's defaults that Trireme doesn't follow.
const OTHER_DEFAULTS: &[(&str, &str)] = &[
    ("allow-privileged", "privileged containers are refused"),
    ("authorization-mode", "every request is allowed"),
    ("enable-bootstrap-token-auth", "bootstrap tokens are refused"),
];
const NODE_RESTRICTION: &str = "NodeRestriction";

/// A flag of `trireme server`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    pub name: String,
    pub words: Vec<String>,
    /// The flag that it comes from, or `None` if the import can't do without it.
    pub origin: Option<String>,
}

#[derive(Default)]
pub struct Sorted {
    pub settings: Vec<Setting>,
    /// One line for each setting that can't be carried over.
    pub losses: Vec<String>,
    /// The flags that Trireme doesn't need, by the reason.
    pub without_effect: BTreeMap<&'static str, Vec<String>>,
}

impl Sorted {
    pub fn new(api: &Component, others: [&Component; 2]) -> Self {
        let server = role(Part::Server);
        let mut sorted = Self::default();
        for component in [api].into_iter().chain(others) {
            let mut seen = BTreeSet::new();
            for (name, _) in component.flags.iter().filter(|(name, _)| seen.insert(name)) {
                let Some(value) = component.value(name) else {
                    continue;
                };
                let is_built_in = |(known, only): &(&str, &str)| known == name && is_same(only, value);
                if is_among(name, REPLACED) || BUILT_IN.iter().any(is_built_in) {
                    continue;
                }
                let is_shared = match component.name {
                    CONTROLLERS => is_among(name, CONTROLLER_FLAGS),
                    SCHEDULER => name == "config",
                    _ => true,
                };
                let renamed = RENAMED.iter().find(|(theirs, _)| theirs == name);
                let ours = renamed.map_or(name.as_str(), |(_, ours)| ours);
                let flag = server.get_arguments().find(|flag| flag.get_long() == Some(ours));
                match flag.filter(|_| is_shared) {
                    _ if name == "audit-log-path" && api.value("audit-policy-file").is_none() => {
                        sorted.ignore("nothing is logged without an audit policy", format!("--{name}"));
                    }
                    Some(flag) => sorted.carry(component, name, ours, flag),
                    None => sorted.leave_out(component, name, value),
                }
            }
            sorted.note_surroundings(component);
        }
        for (name, effect) in OTHER_DEFAULTS {
            let is_replaced = *name == "authorization-mode" && api.value("authorization-config").is_some();
            if api.value(name).is_none() && !is_replaced {
                let loss = format!("the default of --{name} of {API_SERVER}, with which {effect}");
                sorted.losses.push(loss);
            }
        }
        let lists = api.values("enable-admission-plugins");
        if !lists
            .flat_map(|list| list.split(','))
            .any(|name| name == NODE_RESTRICTION)
        {
            sorted.require("disable-admission-plugins", NODE_RESTRICTION);
        }
        sorted
    }

    /// Adds a flag that the import can't do without.
    pub fn require(&mut self, name: &str, value: &str) {
        self.settings.push(Setting {
            name: name.to_owned(),
            words: vec![format!("--{name}={value}")],
            origin: None,
        });
    }

    fn carry(&mut self, component: &Component, name: &str, ours: &str, flag: &Arg) {
        let is_boolean = flag.get_value_names().is_some_and(|names| names == ["BOOL"]);
        let word = |value: &str| match (flag.get_action(), boolean(value)) {
            (ArgAction::SetTrue, Some(is_on)) => is_on.then(|| format!("--{ours}")),
            (_, Some(is_on)) if is_boolean => Some(format!("--{ours}={is_on}")),
            // A dash is the standard output.
            _ if names_file(flag) && value != "-" => {
                Some(format!("--{ours}={}", component.host_path(value).display()))
            }
            _ => Some(format!("--{ours}={value}")),
        };
        let values: Vec<_> = component.values(name).filter(|value| !value.is_empty()).collect();
        let mut add = |values: &[&str], origin: String| {
            self.settings.push(Setting {
                name: ours.to_owned(),
                words: values.iter().filter_map(|value| word(value)).collect(),
                origin: (!is_among(ours, ESSENTIAL)).then(|| format!("{origin} of {}", component.name)),
            });
        };
        if name.ends_with("-admission-plugins") {
            for plugin in values.iter().flat_map(|list| list.split(',')) {
                add(&[plugin], format!("{plugin} in --{name}"));
            }
        } else if matches!(flag.get_action(), ArgAction::Append) {
            add(&values, format!("--{name}"));
        } else if component.name == API_SERVER || ours != "service-cidr" {
            add(&values[values.len().saturating_sub(1)..], format!("--{name}"));
        }
    }

    /// Records a flag that `trireme server` doesn't have.
    /// Its value is never reported, because it may be a secret.
    fn leave_out(&mut self, component: &Component, name: &str, value: &str) {
        if component.name != API_SERVER && is_among(name, PROCESS_FLAGS) {
            let reason = "the controllers and the scheduler run in the server's process";
            return self.ignore(reason, format!("--{name}"));
        }
        if name.starts_with("requestheader-") {
            let reason = "the server has its own CA for aggregated servers, and accepts no user from the headers of a proxy";
            return self.ignore(reason, format!("--{name}"));
        }
        if name == "min-request-timeout" {
            return self.ignore(
                "the server chooses how it handles connections",
                format!("--{name}"),
            );
        }
        let group = catalogue::find(name).filter(|_| component.name == API_SERVER);
        let reason = match group.map(|group| (group.support, group.reason)) {
            Some((Support::Only(only) | Support::Fixed(only), _)) if is_same(only, value) => return,
            Some((Support::NoEffect, reason)) => return self.ignore(reason, format!("--{name}")),
            Some(_) if name == "runtime-config" => "the features and APIs are fixed",
            Some((_, reason)) => reason,
            None => "Trireme has no such setting",
        };
        self.losses
            .push(format!("--{name} of {}: {reason}", component.name));
    }

    /// Records what a manifest has besides flags. The values of variables may be secrets too.
    fn note_surroundings(&mut self, component: &Component) {
        for name in &component.variables {
            if is_among(name, "GOGC GOMAXPROCS GOMEMLIMIT") {
                self.ignore("they tune Go's runtime", name.clone());
            } else {
                self.losses.push(format!(
                    "the variable {name} of {}: set it with `systemctl edit trireme-server` if the server needs it",
                    component.name
                ));
            }
        }
        let extras = component.extras.iter();
        self.losses
            .extend(extras.map(|extra| format!("{extra} in the pod of {}", component.name)));
    }

    fn ignore(&mut self, reason: &'static str, what: String) {
        let listed = self.without_effect.entry(reason).or_default();
        if !listed.contains(&what) {
            listed.push(what);
        }
    }
}

/// Returns the flags of as many settings as `check` accepts together, and a line for each of the others.
///
/// # Errors
/// Fails if `check` rejects the essential settings.
pub fn usable(
    settings: Vec<Setting>,
    check: impl Fn(&[String]) -> anyhow::Result<()>,
) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let all = words(&settings);
    if check(&all).is_ok() {
        return Ok((all, Vec::new()));
    }
    let (mut kept, mut rest): (Vec<_>, Vec<_>) =
        settings.into_iter().partition(|setting| setting.origin.is_none());
    check(&words(&kept))?;
    loop {
        // Some flags need each other, such as an audit policy and its log, so pairs are tried too.
        let count = rest.len();
        let pairs = (0..count).flat_map(|first| (0..first).map(move |second| vec![first, second]));
        let mut choices = (0..count).map(|one| vec![one]).chain(pairs);
        let with = |choice: &[usize]| {
            [
                &kept[..],
                &choice.iter().map(|at| rest[*at].clone()).collect::<Vec<_>>(),
            ]
            .concat()
        };
        let Some(choice) = choices.find(|choice| check(&words(&with(choice))).is_ok()) else {
            break;
        };
        kept.extend(choice.into_iter().map(|at| rest.remove(at)));
    }
    let loss = |setting: Setting| {
        let origin = setting.origin.clone()?;
        let error = check(&words(&[&kept[..], &[setting]].concat())).err()?;
        Some(format!("{origin}: {error:#}"))
    };
    Ok((words(&kept), rest.into_iter().filter_map(loss).collect()))
}

fn words(settings: &[Setting]) -> Vec<String> {
    let defaults = DEFAULTS
        .iter()
        .filter(|(name, _)| settings.iter().all(|setting| setting.name != *name));
    let given = settings.iter().flat_map(|setting| setting.words.clone());
    given
        .chain(defaults.map(|(name, value)| format!("--{name}={value}")))
        .collect()
}

/// Whether `name` is one of `names`, which are separated by spaces. One that ends in `*` is a prefix.
fn is_among(name: &str, names: &str) -> bool {
    names.split(' ').any(|known| {
        known
            .strip_suffix('*')
            .map_or(known == name, |prefix| name.starts_with(prefix))
    })
}

/// Follows Go's `strconv.ParseBool`.
fn boolean(value: &str) -> Option<bool> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Whether `value` means the same as `known`, whose form shows the type: a boolean, a duration or a set.
fn is_same<'a>(known: &'a str, value: &'a str) -> bool {
    if let Ok(known) = known.parse::<bool>() {
        return boolean(value) == Some(known);
    }
    let duration = |text: &str| text.parse::<jiff::SignedDuration>().ok();
    let set = |text: &'a str| text.split(',').collect::<BTreeSet<_>>();
    set(known) == set(value) || duration(known).is_some_and(|known| duration(value) == Some(known))
}
