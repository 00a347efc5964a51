//! Which pods get a Service's traffic: the ready ones, and those on silent nodes that it can't do without.
//!
//! Missing heartbeats don't prove that a pod has failed. So until upstream would notice them, such a pod
//! loses its traffic only if other pods can take it over.

use super::pods::{MAX_LISTED_PORTS, Port, hostname, is_offered, ports, selects};
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state::{self, Silence};
use k8s_openapi::api::core::v1::{Pod, Service};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Serving<'a> {
    /// The names of the pods that serve although their nodes are silent.
    needed: BTreeSet<&'a str>,
}

impl<'a> Serving<'a> {
    pub(super) fn new(service: &Service, pods: &'a [Arc<Pod>]) -> Self {
        let mut serving = Self::default();
        if !pods.iter().any(|pod| may_work(pod)) {
            return serving;
        }
        // Pods with other ports can't take over.
        let mut groups: BTreeMap<Vec<Port>, (usize, Vec<&'a Pod>)> = BTreeMap::new();
        let mut listed_ports = 0;
        for pod in pods
            .iter()
            .filter(|pod| is_offered(pod, false) && selects(service, pod))
        {
            let (ready, silent) = groups.entry(ports(service, pod)).or_insert_with_key(|ports| {
                listed_ports += ports.len();
                (0, Vec::new())
            });
            *ready += usize::from(pod_state::is_ready(pod));
            silent.extend(may_work(pod).then_some(&**pod));
            if listed_ports > MAX_LISTED_PORTS {
                break;
            }
        }
        for (ready, silent) in groups.into_values() {
            // The load of the ready pods at most doubles.
            let are_too_few = ready < silent.len();
            let needed = silent
                .into_iter()
                .filter(|pod| are_too_few || has_own_traffic(service, pod));
            serving.needed.extend(needed.map(|pod| pod.metadata.name()));
        }
        serving
    }

    pub(super) fn contains(&self, pod: &Pod) -> bool {
        pod_state::is_ready(pod) || self.needed.contains(pod.metadata.name())
    }
}

fn may_work(pod: &Pod) -> bool {
    Silence::for_pod(pod) == Some(Silence::Short)
}

/// Whether clients ask for this pod by its name, or for the pods of its node.
fn has_own_traffic(service: &Service, pod: &Pod) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        spec.internal_traffic_policy.as_deref() == Some("Local")
            || spec.external_traffic_policy.as_deref() == Some("Local")
            || (spec.cluster_ip.as_deref() == Some("None") && hostname(service, pod).is_some())
    })
}

#[cfg(test)]
mod tests {
    use super::{Service, Serving, Silence};
    use controllers_runtime::testing::{ago, marked, merged, object, pod};
    use serde_json::json;

    #[test]
    fn a_pod_on_a_silent_node_serves_unless_others_can_take_over() {
        let [none, short, long] = [&json!({}), &marked(Silence::Short), &marked(Silence::Long)];
        let ready = none;
        let leaving = &json!({"metadata": {"deletionTimestamp": ago(0)}});
        let with = |spec| merged(short.clone(), json!({"spec": spec}));
        let named = &with(json!({"hostname": "a", "subdomain": "web"}));
        let admin = &with(json!({"containers": [{"ports": [{"name": "admin", "containerPort": 81}]}]}));
        for (spec, states, expected) in [
            (none, vec![short], true),
            (none, vec![long], false),
            (none, vec![short, ready], false),
            (none, vec![short, leaving], true),
            (none, vec![short, short, ready], true),
            (
                &json!({"internalTrafficPolicy": "Local"}),
                vec![short, ready],
                true,
            ),
            (
                &json!({"externalTrafficPolicy": "Local"}),
                vec![short, ready],
                true,
            ),
            (&json!({"clusterIP": "None"}), vec![short, ready], false),
            (&json!({"clusterIP": "None"}), vec![named, ready], true),
            (
                &json!({"ports": [{"port": 81, "targetPort": "admin"}]}),
                vec![admin, ready],
                true,
            ),
        ] {
            let spec = merged(json!({"selector": {"app": "web"}}), spec.clone());
            let service = object::<Service>(json!({"metadata": {"name": "web"}, "spec": spec}));
            let pods = states.iter().zip(["a", "b", "c"]);
            let pods: Vec<_> = pods
                .map(|(&state, name)| pod(name, None, state.clone()))
                .collect();
            let serves = Serving::new(&service, &pods).contains(&pods[0]);
            assert_eq!(serves, expected, "{spec} with {states:?}");
        }
    }
}
