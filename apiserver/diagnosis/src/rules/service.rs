//! Why a Service gets no traffic to its pods.

use super::{dns, images, network_policy, pod, refusals, workload};
use crate::context::{
    APPLY_WINDOW, Context, GRACE_PERIOD, condition, holds, is_deleted, metadata, selects, workload_of,
};
use crate::finding::Finding;
use crate::kind::{self, Kind};
use crate::plane::{CONTROLLERS, lease_of};
use crate::references::{backends, pod_selector, template};
use crate::report::Reference;
use crate::words::{labelled, list, scalar};
use jsontree::Value;
use kuberules::built_in::Part;
use kuberules::selector::Selector;
use kubeview::View;
use kubeview::apps_v1::Deployment;
use kubeview::core_v1::{ContainerPort, Pod, Service, ServicePort};
use kubeview::discovery_v1::EndpointSlice;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// So many pods of a Service are examined.
pub(super) const SAMPLE: usize = 8;
/// So many pods are searched for labels that nearly match.
const NEIGHBOURS: usize = 100;

pub(super) fn examine(context: &Context<'_>, service: &Value) -> Vec<Finding> {
    if context.age(service) < APPLY_WINDOW || dns::is_served_by_nodes(context, service) {
        return Vec::new();
    }
    if Service::new(service).spec().type_() == "ExternalName" {
        return external_name(context, service).into_iter().collect();
    }
    let traffic = match serves(context, &Reference::to(service)) {
        Some(true) => unreachable_pods(context, service)
            .or_else(|| unmatched_ports(context, service))
            .or_else(|| mixed_pods(context, service))
            .or_else(|| only_local(context, service)),
        Some(false) => no_endpoints(context, service),
        None => None,
    };
    traffic
        .into_iter()
        .chain(load_balancer(context, service))
        .collect()
}

fn slices(context: &Context<'_>, service: &Reference) -> Option<Vec<Reference>> {
    let owned = Selector::from_labels([("kubernetes.io/service-name", &service.name)]);
    context
        .source
        .select(kind::ENDPOINT_SLICE, &service.namespace, &owned)
}

/// Whether the Service has an address that takes traffic, if that is known.
pub(super) fn serves(context: &Context<'_>, service: &Reference) -> Option<bool> {
    Some(context.read(slices(context, service)?).any(|slice| {
        EndpointSlice::new(&slice)
            .endpoints()
            .iter()
            .any(|one| one.conditions().ready() != Some(false))
    }))
}

/// Returns a workload whose pods would match.
pub(super) fn workload_for(context: &Context<'_>, namespace: &str, selector: &Selector) -> Option<Value> {
    let kinds = [
        kind::DEPLOYMENT,
        kind::STATEFUL_SET,
        kind::DAEMON_SET,
        kind::CRON_JOB,
        kind::JOB,
    ];
    let mut all = kinds
        .into_iter()
        .flat_map(|kind| context.visible(kind, namespace));
    all.find(|one| template(one).is_some_and(|template| selects(selector, template.metadata())))
}

fn no_endpoints(context: &Context<'_>, service: &Value) -> Option<Finding> {
    let namespace = metadata(service).namespace();
    let Some(selector) = pod_selector(service) else {
        return Some(
            Finding::failing(
                "endpoints",
                "It has no endpoints, and no selector.",
                "Add a selector, or create its EndpointSlices yourself.",
            )
            .evidence("No EndpointSlice has a ready address for it"),
        );
    };
    let finding = |why: &str, remedy: &str| {
        Finding::failing("endpoints", &format!("It has no endpoints{why}."), remedy)
            .evidence(&format!("Its selector is {selector}"))
    };
    let Some(pods) = context.pods(namespace, &selector) else {
        return Some(finding(
            "",
            "Ask somebody who may list pods to check those with these labels.",
        ));
    };
    let mut pods = pods.peekable();
    if pods.peek().is_some() {
        return pods.filter(|one| !is_deleted(one)).take(SAMPLE).find_map(|one| {
            if holds(&one, "Ready") {
                (context
                    .lasted(&one, condition(&one, "Ready"))
                    .min(context.unchanged_for(service))
                    >= GRACE_PERIOD)
                    .then(|| {
                        finding(", although a pod is ready", "Check that the controllers work.")
                            .suspect([lease_of(CONTROLLERS)])
                            .suspect(pod::lost_node(context, &one))
                    })
            } else {
                (!pod::examine(context, &one, false).is_empty()).then(|| {
                    finding(
                        ": none of its pods is ready",
                        "Repair the pods. The Service follows by itself.",
                    )
                    .suspect([workload_of(&one)])
                })
            }
        });
    }
    let Some(owner) = workload_for(context, namespace, &selector) else {
        let remedy = "Correct the selector or the pods' labels, or start the workload that it is meant for.";
        return Some(
            finding(": its selector matches no pod", remedy).all_evidence(nearest(context, service)),
        );
    };
    let name = Reference::to(&owner);
    if Kind::from_object(&owner).group() == "batch" {
        None
    } else if Deployment::new(&owner).spec().replicas() == Some(0) {
        (context.unchanged_for(&owner) >= GRACE_PERIOD).then(|| {
            finding(&format!(": the {name} is scaled to 0"), "Scale it up.")
                .warning_if(true)
                .see(Some(name))
        })
    } else {
        workload::examine(context, &owner)
            .map(|_| finding(&format!(": the {name} has no pods"), "Repair that workload.").suspect([name]))
    }
}

/// Describes the pod whose labels are most like the selector: by equal values, then by values
/// that begin alike.
fn nearest(context: &Context<'_>, service: &Value) -> Option<String> {
    let wanted = Service::new(service).spec().selector();
    let score = |pod: &Value| -> usize {
        let percent = wanted.iter().map(|(key, wanted)| {
            let value = metadata(pod).labels().get(key).unwrap_or("");
            let same = wanted
                .bytes()
                .zip(value.bytes())
                .take_while(|(a, b)| a == b)
                .count();
            100 * same / wanted.len().max(value.len()).max(1)
        });
        percent.sum()
    };
    let all = Selector::default();
    let pod = context
        .pods(metadata(service).namespace(), &all)?
        .take(NEIGHBOURS)
        .max_by_key(score)
        .filter(|pod| score(pod) >= 30)?;
    let has = wanted.keys().map(|key| match metadata(&pod).labels().get(key) {
        Some(value) => format!("{key}={value}"),
        None => format!("no {key}"),
    });
    Some(format!(
        "The closest pod, {}, has {}",
        metadata(&pod).name(),
        list(has)
    ))
}

/// Says why connections don't reach the pods that the Service selects.
pub(crate) fn unreachable_pods(context: &Context<'_>, service: &Value) -> Option<Finding> {
    let found = [refusals::examine(context, service), ports(context, service)];
    found
        .into_iter()
        .flatten()
        .min_by_key(|finding| finding.problem.severity)
}

/// Reports a Service without a selector if its EndpointSlices have none of its ports.
/// They are matched by name.
fn unmatched_ports(context: &Context<'_>, service: &Value) -> Option<Finding> {
    let spec = Service::new(service).spec();
    if pod_selector(service).is_some() || spec.cluster_ip() == "None" {
        return None;
    }
    let wanted: BTreeSet<_> = spec
        .ports()
        .iter()
        .map(|port| format!("{:?}", port.name()))
        .collect();
    let mut offered = BTreeSet::new();
    for slice in context.read(slices(context, &Reference::to(service))?) {
        let ports = EndpointSlice::new(&slice).ports().iter();
        offered.extend(ports.map(|port| format!("{:?}", port.name().unwrap_or(""))));
    }
    (!offered.is_empty() && wanted.is_disjoint(&offered)).then(|| {
        Finding::failing(
            "port",
            "The names of its ports match none of its endpoints' ports.",
            "Give each port the same name in the Service and in its EndpointSlices or Endpoints.",
        )
        .evidence(&format!("The Service has: {}", list(wanted)))
        .evidence(&format!("Its EndpointSlices have: {}", list(offered)))
    })
}

/// Reports a selector that matches different programs. Versions of one program share their repository.
fn mixed_pods(context: &Context<'_>, service: &Value) -> Option<Finding> {
    let spec = Service::new(service).spec();
    // Peers find each other through a headless Service, and a port's name selects the pods that have it.
    if spec.cluster_ip() == "None"
        || spec
            .ports()
            .iter()
            .all(|port| port.target_port().and_then(Value::as_i64).is_none())
    {
        return None;
    }
    let programs = |pod: &Value| {
        let containers = Pod::new(pod).spec().containers().iter();
        containers
            .map(|one| images::program(one.image()).to_owned())
            .collect::<BTreeSet<_>>()
    };
    let selector = pod_selector(service)?;
    // The pods are sorted by name, so those of one workload are neighbours.
    let pods = context
        .source
        .select(kind::POD, metadata(service).namespace(), &selector)?;
    let [first, last] = [pods.first()?, pods.last()?].map(|pod| {
        context
            .find(pod)
            .filter(|pod| holds(pod, "Ready") && !is_deleted(pod))
    });
    let (first, last) = first.zip(last)?;
    let [one, other] = [&first, &last].map(workload_of);
    (one != other && programs(&first).is_disjoint(&programs(&last))).then(|| {
        Finding::warning(
            "endpoints",
            &format!("Its selector matches different programs: the {one} and the {other}."),
            "Add a label to the selector that only the intended pods have.",
        )
        .evidence(&format!("Its selector is {selector}"))
        .explains_nothing()
    })
}

/// Reports `internalTrafficPolicy: Local` if pods of the namespace run on a node without an endpoint.
fn only_local(context: &Context<'_>, service: &Value) -> Option<Finding> {
    if service["spec"]["internalTrafficPolicy"] != "Local" {
        return None;
    }
    let namespace = metadata(service).namespace();
    let node = |pod: &Value| Pod::new(pod).spec().node_name().to_owned();
    let selector = pod_selector(service)?;
    let mut served = BTreeSet::new();
    for pod in context.pods(namespace, &selector)? {
        if workload_of(&pod).kind() == kind::DAEMON_SET {
            return None;
        }
        served.insert(node(&pod));
    }
    let all = Selector::default();
    let mut others = context.pods(namespace, &all)?.take(NEIGHBOURS);
    let client = others.find(|pod| holds(pod, "Ready") && !served.contains(&node(pod)))?;
    let finding = Finding::warning(
        "endpoints",
        &format!(
            "It drops connections from the node {}, because its internalTrafficPolicy is Local.",
            node(&client)
        ),
        "Set internalTrafficPolicy to Cluster, or run one of its pods on each node.",
    );
    Some(
        finding
            .evidence(&format!("Its pods run on {}", list(served)))
            .explains_nothing(),
    )
}

/// Reports a port only if it fails for each of the sampled pods, because they differ during a rollout.
fn ports(context: &Context<'_>, service: &Value) -> Option<Finding> {
    let selector = pod_selector(service)?;
    let mut finding = None;
    for pod in context
        .pods(metadata(service).namespace(), &selector)?
        .take(SAMPLE)
    {
        let mut ports = Service::new(service).spec().ports().iter().take(4 * SAMPLE);
        finding = Some(
            ports
                .find_map(|port| wrong_port(service, port, &pod))
                .or_else(|| network_policy::blocked(context, service, &pod))?,
        );
    }
    finding
}

pub(super) fn declared(pod: &Value) -> impl Iterator<Item = ContainerPort<'_>> {
    Pod::new(pod)
        .spec()
        .all_containers()
        .flat_map(|container| container.ports())
        .take(256)
}

/// Returns the number of a pod's port that is given by name or by number.
pub(super) fn number(port: &Value, pod: &Value) -> Option<i64> {
    port.as_i64()
        .or_else(|| Some(declared(pod).find(|one| port == one.name())?.container_port()))
}

fn wrong_port(service: &Value, port: ServicePort<'_>, pod: &Value) -> Option<Finding> {
    // The clients of a headless Service choose the port themselves.
    let target = port
        .target_port()
        .filter(|_| Service::new(service).spec().cluster_ip() != "None")?;
    let containers = Pod::new(pod).spec().containers().iter().take(SAMPLE);
    let probes = containers.flat_map(|one| [one.readiness_probe(), one.liveness_probe()]);
    let probed = probes.filter_map(|probe| {
        Some((
            probe.http_get().port().or(probe.tcp_socket().port())?.as_i64()?,
            "TCP",
        ))
    });
    let mut known: Vec<_> = declared(pod)
        .map(|one| (one.container_port(), one.protocol()))
        .chain(probed)
        .collect();
    known.sort_unstable();
    known.dedup();
    let finding = match number(target, pod) {
        None => Finding::failing(
            "port",
            &format!("Its pods have no port named {}.", scalar(target)),
            "Correct targetPort, or name the container's port.",
        ),
        Some(target) if known.contains(&(target, port.protocol())) => return None,
        Some(target) => {
            // A program may listen on a port that it doesn't declare.
            // That is likely if all declared ones are in use.
            let ports = Service::new(service).spec().ports().iter().take(4 * SAMPLE);
            let used: Vec<_> = ports
                .filter_map(|one| Some((number(one.target_port()?, pod)?, one.protocol())))
                .collect();
            if declared(pod).next().is_some() {
                declared(pod).find(|one| !used.contains(&(one.container_port(), one.protocol())))?;
            } else {
                // Probes use TCP, so they say nothing about other protocols.
                known
                    .iter()
                    .find(|one| !used.contains(one) && one.1 == port.protocol())?;
            }
            let cause = format!(
                "Its targetPort {target}/{} isn't among the ports of its pods.",
                port.protocol()
            );
            Finding::warning(
                "port",
                &cause,
                "Correct targetPort and protocol. If the program does listen there, declare that containerPort.",
            )
        }
    };
    let known = list(
        known
            .iter()
            .map(|(number, protocol)| format!("{number}/{protocol}")),
    );
    let names = list(
        declared(pod)
            .map(ContainerPort::name)
            .filter(|name| !name.is_empty()),
    );
    Some(
        finding
            .evidence(&labelled(&format!("Pod {} has", metadata(pod).name()), &known))
            .evidence(&labelled("The ports' names are", &names))
            .see(Some(Reference::to(pod))),
    )
}

fn load_balancer(context: &Context<'_>, service: &Value) -> Option<Finding> {
    let view = Service::new(service);
    if view.spec().type_() != "LoadBalancer"
        || !view.status().load_balancer().ingress().is_empty()
        || context.unchanged_for(service) < GRACE_PERIOD
    {
        return None;
    }
    let warning = context.events(service).into_iter().find(|event| event.is_warning);
    let own = condition(service, "trireme.io/NodeAddresses");
    let (why, remedy) = match view.spec().load_balancer_class() {
        None if context.runs(Part::LoadBalancer) == Some(false) => (
            ": the built-in one is off, and no other has served it".to_owned(),
            "Check your load balancer's controller, or run `trireme addons enable load-balancer`.",
        ),
        _ if own.reason() == "PortConflict"
            || warning
                .as_ref()
                .is_some_and(|event| event.reason == "PortConflict") =>
        {
            (
                ": its port is taken".to_owned(),
                "Choose another port, or free this one.",
            )
        }
        None if own.reason() == "AddressRequested" => (
            ": it asks for one that the built-in load balancer doesn't have".to_owned(),
            "Remove that request, ask for the virtual IP, or install a load balancer such as MetalLB.",
        ),
        _ if own.reason() == "NoNode" => (
            format!(": {}", own.message()),
            "Correct that, or use another load balancer.",
        ),
        Some(class) => (
            format!(": no controller has served its class {class}"),
            "Install that controller, or create the Service without loadBalancerClass.",
        ),
        None => (
            String::new(),
            "Check that a node is ready and has the port free, or that your load balancer's controller runs.",
        ),
    };
    let evidence = warning.map_or_else(
        || "Its status.loadBalancer is empty".to_owned(),
        |event| event.message,
    );
    Some(
        Finding::failing(
            "load-balancer",
            &format!("Its load balancer has no address{why}."),
            remedy,
        )
        .evidence(&evidence)
        .evidence(if evidence.contains(own.message()) {
            ""
        } else {
            own.message()
        })
        .explains_nothing(),
    )
}

fn external_name(context: &Context<'_>, service: &Value) -> Option<Finding> {
    let name = Service::new(service).spec().external_name();
    let finding = match name.trim_end_matches('.').split('.').collect::<Vec<_>>()[..] {
        _ if name.parse::<IpAddr>().is_ok() => Finding::warning(
            "endpoints",
            "Its externalName is an address, which DNS takes for a name.",
            "Use a Service without a selector, and an EndpointSlice.",
        ),
        [target, namespace, "svc", "cluster", "local"]
            if target != "kube-dns" && context.is_absent(&kind::SERVICE.named(namespace, target)) =>
        {
            Finding::failing(
                "reference",
                "It is an alias of a Service that doesn't exist.",
                "Correct externalName.",
            )
        }
        [target, namespace] | [target, namespace, "svc"]
            if context.find(&kind::SERVICE.named(namespace, target)).is_some()
                && !may_be_backend(context, service) =>
        {
            Finding::warning(
                "endpoints",
                "Its externalName is a Service's short name, which DNS doesn't complete in an alias.",
                &format!(
                    "Write {target}.{namespace}.svc and the cluster's domain, which is cluster.local by default."
                ),
            )
        }
        _ => return None,
    };
    Some(finding.evidence(&format!("Its externalName is {name}")))
}

/// An ingress controller looks up an externalName itself, with its own search domains.
fn may_be_backend(context: &Context<'_>, service: &Value) -> bool {
    let own = metadata(service);
    context.all(kind::INGRESS, own.namespace()).is_none_or(|all| {
        context
            .read(all)
            .any(|ingress| backends(&ingress).any(|backend| backend.name() == own.name()))
    })
}
