//! Names such as `db.shop.svc:5432` or `http://web` in a workload's variables and arguments that lead
//! nowhere. The program may never use them, so these are warnings.

use super::network_policy;
use crate::context::{Context, GRACE_PERIOD, metadata};
use crate::finding::Finding;
use crate::kind::{self, Kind};
use crate::references::template;
use crate::report::Reference;
use crate::source::Lookup;
use crate::words::list;
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{ConfigMap, Pod, PodSpec, Service};
use std::collections::{BTreeMap, BTreeSet};

const RULE: &str = "service-name";
/// So many names, and so many ConfigMaps, of one workload are checked.
const MAX_NAMES: usize = 16;
/// So many namespaces are searched for a Service.
const MAX_NAMESPACES: usize = 100;
/// A longer value of a ConfigMap is a document.
const MAX_VALUE: usize = 512;
const SCHEMES: [&str; 10] = [
    "http",
    "https",
    "tcp",
    "grpc",
    "postgres",
    "postgresql",
    "mysql",
    "redis",
    "mongodb",
    "amqp",
];
/// The endings of the names of variables whose value is a host.
const HOST_VARIABLES: [&str; 6] = ["_HOST", "_ADDR", "_ADDRESS", "_URL", "_ENDPOINT", "_SERVER"];

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    /// The host and the port as they are written.
    text: String,
    service: Reference,
    port: Option<u16>,
    /// Whether it ends in `.svc`. A shorter name may be that of a machine.
    is_qualified: bool,
}

pub(super) fn examine(context: &Context<'_>, object: &Value) -> Option<Finding> {
    let spec = match Kind::from_object(object) {
        kind::POD => Pod::new(object).spec(),
        _ => template(object)?.spec(),
    };
    if context.age(object) < GRACE_PERIOD || !spec.host_aliases().is_empty() {
        return None;
    }
    targets(context, metadata(object).namespace(), spec)
        .into_iter()
        .find_map(|target| {
            let finding = check(context, object, spec, &target)?;
            Some(
                finding
                    .evidence(&format!("A variable or an argument has {}", target.text))
                    .explains_nothing(),
            )
        })
}

fn targets(context: &Context<'_>, namespace: &str, spec: PodSpec<'_>) -> BTreeSet<Target> {
    let mut found = BTreeSet::new();
    let mut scan = |variable: &str, text: &str| {
        let is_host = HOST_VARIABLES.iter().any(|end| variable.ends_with(end)) && !text.contains([' ', '/']);
        let words = text.split([' ', '\n', '=', ',', ';', '"', '\'']);
        let room = MAX_NAMES - found.len();
        found.extend(
            words
                .filter_map(|word| parse(word, namespace, is_host))
                .take(room),
        );
    };
    let mut maps = BTreeMap::new();
    let mut read = |name: &str| {
        if !name.is_empty() && !maps.contains_key(name) && maps.len() < MAX_NAMES {
            maps.insert(
                name.to_owned(),
                context.find(&kind::CONFIG_MAP.named(namespace, name)),
            );
        }
        maps.get(name).cloned().flatten().unwrap_or(Value::Null)
    };
    for container in spec.all_containers().take(MAX_NAMES) {
        let mut overridden = BTreeSet::new();
        for variable in container.env() {
            let from = variable.value_from().config_map_key_ref();
            let map = read(from.name());
            let value = ConfigMap::new(&map)
                .data()
                .get(from.key())
                .filter(|value| value.len() <= MAX_VALUE);
            scan(variable.name(), value.unwrap_or(variable.value()));
            overridden.insert(variable.name());
        }
        // A later source overrides the earlier ones.
        if let Some(from) = container.env_from().iter().next_back() {
            let map = read(from.config_map_ref().name());
            for (key, value) in ConfigMap::new(&map).data().iter() {
                if !overridden.contains(key) && value.len() <= MAX_VALUE {
                    scan(key, value);
                }
            }
        }
        container
            .command()
            .iter()
            .chain(container.args())
            .for_each(|text| scan("", text));
    }
    found
}

/// Parses `SERVICE[.NAMESPACE[.svc[.cluster.local]]][:PORT]`, also in a URL.
/// Without `.svc`, the word must be a URL or be known as a host.
fn parse(word: &str, home: &str, is_host: bool) -> Option<Target> {
    let (scheme, rest) = word.split_once("://").unwrap_or(("", word));
    let text = rest
        .trim_start_matches('/')
        .split(['/', '?'])
        .next()?
        .rsplit('@')
        .next()?;
    // A program may append a port to a URL, but not after a path.
    let implied = match scheme {
        "http" if rest.contains('/') => "80",
        "https" if rest.contains('/') => "443",
        _ => "",
    };
    let (host, port) = text.split_once(':').unwrap_or((text, implied));
    let host = host.trim_end_matches('.').trim_end_matches(".cluster.local");
    // Other schemes also name files, buckets and images.
    let is_url = SCHEMES.iter().any(|known| scheme.ends_with(known)) && !rest.starts_with('/');
    let (name, namespace) = match host.strip_suffix(".svc") {
        Some(host) => host.split_once('.')?,
        None if is_url || is_host => host.split_once('.').unwrap_or((host, home)),
        None => return None,
    };
    let is_label = |text: &str| {
        (1..64).contains(&text.len())
            && text
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    // The nodes serve DNS without a Service.
    (is_label(name) && is_label(namespace) && !matches!(name, "kube-dns" | "localhost")).then(|| Target {
        text: text.to_owned(),
        service: kind::SERVICE.named(namespace, name),
        port: port.parse().ok(),
        is_qualified: host.ends_with(".svc"),
    })
}

/// Returns the Service that a name was probably meant for: one of a similar name, or one in another namespace.
fn meant(context: &Context<'_>, wanted: &Reference) -> Option<Reference> {
    context.find(&kind::NAMESPACE.named("", &wanted.namespace))?;
    let stem = |name: &str| {
        name.trim_end_matches("-service")
            .trim_end_matches("-svc")
            .replace('-', "")
    };
    let mut neighbours = context.all(kind::SERVICE, &wanted.namespace)?.into_iter();
    neighbours
        .find(|other| stem(&other.name) == stem(&wanted.name))
        .or_else(|| {
            let namespaces = context.all(kind::NAMESPACE, "")?.into_iter().take(MAX_NAMESPACES);
            namespaces
                .map(|other| kind::SERVICE.named(&other.name, &wanted.name))
                .find(|other| context.find(other).is_some())
        })
}

fn check(context: &Context<'_>, client: &Value, pod: PodSpec<'_>, target: &Target) -> Option<Finding> {
    let name = &target.service;
    let warning =
        |why: &str, remedy: &str| Finding::warning(RULE, &format!("It addresses the {name}, {why}."), remedy);
    // `example.com` is no Service, and looking for it would need a permission in the namespace `com`.
    if !target.is_qualified && name.namespace != metadata(client).namespace() {
        context.find(&kind::NAMESPACE.named("", &name.namespace))?;
    }
    let found = context.source.get(name);
    let is_service = target.is_qualified || matches!(found, Lookup::Found(_));
    let asks_the_machine =
        pod.dns_policy() == "Default" || (pod.host_network() && pod.dns_policy() == "ClusterFirst");
    if is_service && asks_the_machine && pod.dns_config().nameservers().is_empty() {
        return Some(warning(
            "but its dnsPolicy bypasses the cluster's DNS",
            "Set dnsPolicy to ClusterFirst, or with hostNetwork to ClusterFirstWithHostNet.",
        ));
    }
    let service = match found {
        Lookup::Found(service) => service,
        Lookup::Absent if is_service || (!asks_the_machine && pod.dns_config().searches().is_empty()) => {
            let remedy = match meant(context, name) {
                Some(other) => format!(
                    "Use the name {}.{}.svc, if that is the one.",
                    other.name, other.namespace
                ),
                None if is_service => "Correct the name and the namespace, or create the Service.".to_owned(),
                None => {
                    let mut kinds = [kind::DEPLOYMENT, kind::STATEFUL_SET, kind::POD].into_iter();
                    let other =
                        kinds.find_map(|kind| context.find(&kind.named(&name.namespace, &name.name)))?;
                    let other =
                        Some(Reference::to(&other)).filter(|other| *other != Reference::to(client))?;
                    format!("Create a Service for the {other}, which has no DNS name by itself.")
                }
            };
            return Some(warning("which doesn't exist", &remedy));
        }
        Lookup::Absent | Lookup::Unknown => return None,
    };
    let spec = Service::new(&service).spec();
    let port = target.port.map(i64::from);
    let ports: Vec<_> = spec.ports().iter().map(|one| one.port()).collect();
    let is_proxied = spec.type_() != "ExternalName" && spec.cluster_ip() != "None";
    if let Some(port) = port.filter(|port| is_proxied && !ports.contains(port)) {
        let finding = warning(
            &format!("which has no port {port}"),
            "Use one of the Service's ports, not its targetPort.",
        );
        return Some(finding.evidence(&format!("The Service has: {}", list(ports))));
    }
    let used = spec.ports().iter().find(|one| Some(one.port()) == port);
    let mapped = used
        .and_then(|one| one.target_port()?.as_i64())
        .filter(|target| Some(*target) != port);
    if let Some(target) = mapped.filter(|_| spec.cluster_ip() == "None") {
        return Some(warning(
            "which is headless and so maps no ports",
            &format!("Use its targetPort {target}."),
        ));
    }
    network_policy::between(context, client, &service, port)
}
