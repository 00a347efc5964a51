//! Chooses the rules for an object. The general ones apply where those of its kind have nothing to say.
//!
//! These are the names of all rules, with what they find. The last five are the general ones.
//!
//! - `quorum`, `store`, `unreadable`: A write or a read through a member fails; an alarm; a member's disk or
//!   quota is full; a stored value can't be decoded.
//! - `size`: The control plane has fewer machines than its topology says, or its store is moving.
//! - `leader`, `apiserver`: The scheduler or the controllers have no working leader; an API server is gone.
//! - `node`, `unreachable`: A node is silent, not ready or under pressure; the API server can't connect to
//!   it.
//! - `pod-network`, `name-servers`: A node's probes don't reach the pods of a ready node; its upstream name
//!   servers fail; its firewall blocks its pods' DNS queries.
//! - `kubernetes-service`: A node can connect to the Service `kubernetes`, but its pods can't.
//! - `cordoned`: All nodes are cordoned, apart from servers with the control-plane taint. This is a warning,
//!   so it doesn't change the exit code of `status` or `doctor`.
//! - `webhook`, `apiservice`: The last call of a webhook or `APIService` failed, or its Service is missing or
//!   has no endpoints.
//! - `authenticator`: The token webhook doesn't review the token `trireme-probe`, or an OIDC issuer doesn't
//!   serve its keys. This is a warning.
//! - `certificate`: A certificate of the server expires within 14 days, or one of an Ingress within 2.
//! - `unschedulable`, `pull`, `start`, `crash`, `oom`, `unready`, `evicted`, `resize`: A pod gets no node,
//!   image, configuration, volume or room; it exits, or fails a probe. A volume that hides the image or
//!   obstructs another mount is named with its path.
//! - `workload`, `rollout`: Quotas, Pod Security or other admission refuse its pods; a rollout is stalled,
//!   paused, or held by a partition or `OnDelete`.
//! - `job`, `schedule`, `suspended`, `sidecar`: A Job has failed; a `CronJob` misses its runs; a helper
//!   container keeps a pod from completing.
//! - `network-lost`: A ready pod has lost its interface, its address or its routes, and doesn't answer its
//!   node.
//! - `endpoints`, `port`, `load-balancer`, `ingress`: A selector, port or class matches nothing; a selector
//!   matches different programs; pods refuse connections; there is no address; two Ingresses have one route;
//!   a `Prefix` path has a `*`; an Ingress relies on an annotation of ingress-nginx, but has Traefik's class;
//!   an `externalName` is a short name.
//! - `service-name`: A variable or an argument has a name such as `db.shop.svc:5432` or `http://web`, but
//!   that Service or port doesn't exist, or the pod's `dnsPolicy` can't resolve it.
//! - `configuration`: A variable isn't expanded; a command has `&&` but no shell; a Secret's value ends with
//!   a newline; a `subPath` is no key; pods haven't got an edit that kubectl made in the last hour.
//! - `dns-settings`: The `ConfigMap` `kube-dns` has a mistake; `kube-system` has a `ConfigMap` `coredns` or
//!   `coredns-custom`, but no `CoreDNS` reads it.
//! - `dns-off`, `service-proxy-off`: That built-in part is off, and no replacement is known to work.
//! - `network-policy`: Policies block a whole Service, a client that names it, all egress or DNS; a policy
//!   selects no pod.
//! - `claim`, `volume`: The volume of a PVC can't be found, provisioned, attached or reclaimed.
//! - `orphaned-volume`: A node has a volume's directory without a PV. This is a warning.
//! - `autoscaler`, `disruption-budget`, `quota`, `budget`: An HPA can't scale; a `PodDisruptionBudget` blocks
//!   drains; a namespace is over its quota or its budget.
//! - `forbidden`, `signing-request`: A service account was denied the same thing three times, and still would
//!   be; a request isn't signed.
//! - `condition`: A condition such as `Ready` is false, or one such as `Degraded` is true.
//! - `warning`: A warning has occurred three times, and still repeats.
//! - `deletion`: A deletion is overdue. If a workload has no available pod, a pod that terminates on a node
//!   that isn't ready is reported at once, as a problem of that node.
//! - `reference`: A named object or key doesn't exist. In custom resources, these are the fields that end in
//!   `Ref` or `Refs`.
//! - `unobserved`: `observedGeneration` stays behind.

mod access;
mod batch;
mod complaints;
mod configuration;
mod container;
mod dns;
mod extensions;
mod general;
mod images;
mod ingress;
mod last_words;
mod limits;
mod network_policy;
mod node;
mod node_network;
mod placement;
mod pod;
mod refusals;
mod replacements;
mod scheduling;
mod service;
mod service_names;
mod storage;
mod volume_directories;
mod workload;

pub use node_network::POD_NETWORK;
pub use replacements::ESSENTIAL_PARTS;
pub(crate) use service::unreachable_pods;

use crate::context::{Context, controller_of, has_ended, holds, is_deleted, metadata, workload_of};
use crate::finding::Finding;
use crate::kind::{self, Kind};
use crate::references::needs;
use crate::report::{Reference, Severity};
use jsontree::Value;
use kubeview::View;
use kubeview::apps_v1::ReplicaSet;
use kubeview::core_v1::Pod;
use std::collections::BTreeSet;

/// Lists the rules whose findings about an object are intended.
const IGNORE_ANNOTATION: &str = "trireme.io/ignore-problems";
const MAX_DEPENDENCIES: usize = 20;

/// Returns what is wrong with an object. If it is the subject of the question, that includes a failure that
/// its owner has got over.
pub fn examine(context: &Context<'_>, object: &Value, is_subject: bool) -> Vec<Finding> {
    let own = Reference::to(object);
    let mut found = if is_deleted(object) {
        pod::stranded(context, object)
            .or_else(|| general::deletion(context, object))
            .into_iter()
            .collect::<Vec<_>>()
    } else {
        for_existing(context, object, is_subject)
    };
    if found.is_empty() {
        return found;
    }
    let about = if is_subject {
        own.clone()
    } else {
        responsible(context, object)
    };
    let owner = Some(&about)
        .filter(|about| **about != own)
        .and_then(|about| context.find(about));
    for holder in owner.iter().chain([object]) {
        let ignored = metadata(holder)
            .annotations()
            .get(IGNORE_ANNOTATION)
            .unwrap_or("");
        found.retain(|finding| ignored.split(',').all(|rule| rule.trim() != finding.problem.rule));
    }
    // What holds up a pod isn't a mere warning while its workload has no other that works.
    let is_held_up =
        own.kind() == kind::POD && !(is_deleted(object) || has_ended(object) || holds(object, "Ready"));
    let is_outage = is_held_up && owner.as_ref().is_some_and(workload::is_down);
    if is_held_up
        && owner
            .as_ref()
            .is_some_and(|owner| workload::has_newer_template(owner, object))
    {
        for problem in found.iter_mut().map(|finding| &mut finding.problem) {
            problem.remedy = format!(
                "{} The pod {} has an older template than its StatefulSet. If the new one has the repair, delete the pod.",
                problem.remedy, own.name
            );
        }
    }
    let needed = needs(owner.as_ref().unwrap_or(object)).0;
    for Finding {
        problem, suspects, ..
    } in &mut found
    {
        let others = suspects
            .iter()
            .chain(needed.keys())
            .filter(|other| **other != about && other.kind() != kind::POD);
        problem.depends_on = others
            .into_iter()
            .collect::<BTreeSet<_>>()
            .into_iter()
            .take(MAX_DEPENDENCIES)
            .cloned()
            .collect();
        if is_outage {
            problem.severity = Severity::Failing;
        }
        problem.see.take_if(|other| context.is_absent(other));
        problem.pods = usize::from(own.kind() == kind::POD);
        problem.about = Some(about.clone());
        if about != own {
            problem.see.get_or_insert_with(|| own.clone());
        }
    }
    found
}

/// Whether only an Event can give this version of the object a problem.
/// Such objects needn't be decoded again, and nearly all objects of a large cluster are among them.
pub fn is_settled(object: &Value) -> bool {
    !is_deleted(object)
        && match Kind::from_object(object) {
            kind::POD => {
                pod::is_healthy(object) && (controller_of(object).is_some() || !holds(object, "Ready"))
            }
            kind::REPLICA_SET => is_revision(object) || ReplicaSet::new(object).spec().replicas() == Some(0),
            kind::JOB => holds(object, "Complete"),
            kind::CONFIG_MAP => !dns::is_for_coredns(object) && !dns::is_for_nodes(object),
            kind::SECRET
            | kind::CONTROLLER_REVISION
            | kind::ENDPOINTS
            | kind::ENDPOINT_SLICE
            | kind::LEASE
            | kind::ROLE
            | kind::CLUSTER_ROLE => true,
            _ => false,
        }
}

fn is_revision(replica_set: &Value) -> bool {
    controller_of(replica_set).is_some_and(|owner| owner.kind() == kind::DEPLOYMENT)
}

fn for_existing(context: &Context<'_>, object: &Value, is_subject: bool) -> Vec<Finding> {
    let one = |finding: Option<Finding>| finding.into_iter().collect::<Vec<_>>();
    let mut found = match Kind::from_object(object) {
        kind::POD => [
            pod::examine(context, object, is_subject),
            one(refusals::lost_network(context, object)),
        ]
        .concat(),
        // Its Deployment repeats its conditions.
        kind::REPLICA_SET if is_revision(object) && !is_subject => return Vec::new(),
        kind::DEPLOYMENT
        | kind::REPLICA_SET
        | kind::STATEFUL_SET
        | kind::DAEMON_SET
        | kind::REPLICATION_CONTROLLER => one(workload::examine(context, object)),
        kind::JOB => one(batch::job(context, object, is_subject)),
        kind::CRON_JOB => one(batch::cron_job(context, object)),
        kind::SERVICE => service::examine(context, object),
        kind::CONFIG_MAP if dns::is_for_coredns(object) => return one(dns::unread_settings(context, object)),
        kind::CONFIG_MAP if dns::is_for_nodes(object) => return one(dns::invalid_settings(context, object)),
        kind::INGRESS => ingress::examine(context, object),
        kind::NETWORK_POLICY => one(network_policy::examine(context, object)),
        kind::CLAIM => one(storage::claim(context, object)),
        kind::VOLUME => one(storage::volume(object)),
        kind::VOLUME_ATTACHMENT => one(storage::attachment(object)),
        kind::AUTOSCALER => one(limits::autoscaler(context, object)),
        kind::DISRUPTION_BUDGET => one(limits::disruption_budget(context, object)),
        kind::QUOTA => one(limits::quota(object)),
        kind::NAMESPACE => [
            one(limits::budget(context, object)),
            replacements::examine(context, object),
        ]
        .concat(),
        kind::NODE => one(node::examine(context, object)),
        kind::SERVICE_ACCOUNT => one(access::denials(context, object)),
        kind::CSR => one(access::signing_request(context, object)),
        kind::MUTATING_WEBHOOKS | kind::VALIDATING_WEBHOOKS => return extensions::webhooks(context, object),
        kind::API_SERVICE => return one(extensions::api_service(context, object)),
        kind::CRD => return one(extensions::definition(context, object)),
        _ => one(general::bad_condition(context, object)),
    };
    // A pod's references are checked in its workload's template, and what has finished needs
    // nothing any more.
    let checks_references = match Kind::from_object(object) {
        kind::POD => controller_of(object).is_none() && Pod::new(object).status().phase() == "Running",
        kind::JOB => !holds(object, "Complete") && !holds(object, "Failed"),
        _ => !is_settled(object),
    };
    if checks_references {
        found.extend(general::references(context, object));
    }
    if found.is_empty() {
        found.extend(general::unobserved(context, object).or_else(|| general::warning(context, object)));
    }
    if checks_references {
        found.extend(service_names::examine(context, object));
        found.extend(configuration::examine(context, object));
    }
    if Kind::from_object(object) == kind::NODE {
        found.extend(node_network::examine(context, object));
        found.extend(volume_directories::orphans(context, object));
    }
    found
}

/// Returns the object that a user would repair.
fn responsible(context: &Context<'_>, object: &Value) -> Reference {
    let workload = match Kind::from_object(object) {
        kind::POD => workload_of(object),
        _ => Reference::to(object),
    };
    if workload.kind() != kind::JOB {
        return workload;
    }
    let owner = context.find(&workload).and_then(|job| controller_of(&job));
    owner
        .filter(|owner| owner.kind() == kind::CRON_JOB)
        .unwrap_or(workload)
}
