//! Names such as `db.shop.svc:5432` in a workload's variables and arguments that lead nowhere.
//! The program may never use them, so these are warnings.

use crate::context::{Context, GRACE_PERIOD};
use crate::finding::Finding;
use crate::kind::{self, Kind};
use crate::references::template;
use crate::report::Reference;
use crate::source::Lookup;
use crate::words::list;
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Pod, PodSpec, Service};

const RULE: &str = "service-name";
/// So many names of one workload are checked.
const MAX_NAMES: usize = 16;

pub(super) fn examine(context: &Context<'_>, object: &Value) -> Option<Finding> {
    let spec = match Kind::of(object) {
        kind::POD => Pod::new(object).spec(),
        _ => template(object)?.spec(),
    };
    if context.age(object) < GRACE_PERIOD || !spec.host_aliases().is_empty() {
        return None;
    }
    let mut texts = Vec::new();
    for container in spec.all_containers() {
        texts.extend(container.env().iter().map(|variable| variable.value()));
        texts.extend(container.command().iter().chain(container.args()));
    }
    let words = texts
        .into_iter()
        .flat_map(|text| text.split([' ', '\n', '/', '@', '=', ',', ';', '"', '\'']));
    let mut names = words
        .filter_map(|word| Some((word, parse(word)?)))
        .take(MAX_NAMES);
    names.find_map(|(word, (service, port))| {
        let finding = check(context, spec, &service, port)?;
        Some(
            finding
                .evidence(&format!("A variable or an argument has {word}"))
                .explains_nothing(),
        )
    })
}

/// Parses `SERVICE.NAMESPACE.svc`, which the default cluster domain and a port may follow.
fn parse(word: &str) -> Option<(Reference, Option<u16>)> {
    let (host, port) = word.split_once(':').unwrap_or((word, ""));
    let host = host.trim_end_matches('.').trim_end_matches(".cluster.local");
    let (name, namespace) = host.strip_suffix(".svc")?.split_once('.')?;
    let is_label = |text: &str| {
        (1..64).contains(&text.len())
            && text
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    // The nodes serve DNS without a Service.
    (is_label(name) && is_label(namespace) && name != "kube-dns")
        .then(|| (kind::SERVICE.named(namespace, name), port.parse().ok()))
}

fn check(context: &Context<'_>, pod: PodSpec<'_>, name: &Reference, port: Option<u16>) -> Option<Finding> {
    let warning =
        |why: &str, remedy: &str| Finding::warning(RULE, &format!("It addresses the {name}, {why}."), remedy);
    let asks_the_machine =
        pod.dns_policy() == "Default" || (pod.host_network() && pod.dns_policy() == "ClusterFirst");
    if asks_the_machine && pod.dns_config().nameservers().is_empty() {
        return Some(warning(
            "but its dnsPolicy bypasses the cluster's DNS",
            "Set dnsPolicy to ClusterFirst, or with hostNetwork to ClusterFirstWithHostNet.",
        ));
    }
    let service = match context.source.get(name) {
        Lookup::Found(service) => service,
        Lookup::Absent => {
            return Some(warning(
                "which doesn't exist",
                "Correct the name and the namespace, or create the Service.",
            ));
        }
        Lookup::Unknown => return None,
    };
    let spec = Service::new(&service).spec();
    let port = i64::from(port?);
    let ports = Vec::from_iter(spec.ports().iter().map(|one| one.port()));
    let is_proxied = spec.type_() != "ExternalName" && spec.cluster_ip() != "None";
    (is_proxied && !ports.contains(&port)).then(|| {
        warning(
            &format!("which has no port {port}"),
            "Use one of the Service's ports, not its targetPort.",
        )
        .evidence(&format!("The Service has: {}", list(ports)))
    })
}
