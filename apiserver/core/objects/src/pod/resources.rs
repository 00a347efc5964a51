//! Lets the `kuberules` crate read the resource requests and limits of a pod that is given as JSON.

use jsontree::Value;
use kuberules::qos::QosClass;
use kuberules::resources::{Amounts, Container, ContainerKind, Options, PodResources, Side, has_pod_level};
use kubeview::core_v1::{Pod, PodSpec, ResourceRequirements};
use kubeview::{Map, View};
use quantity::Quantity;

/// The resources in a pod's spec.
pub struct SpecResources<'a>(pub PodSpec<'a>);

impl PodResources for SpecResources<'_> {
    fn containers(&self, side: Side) -> impl Iterator<Item = Container<'_>> {
        let regular = self
            .0
            .containers()
            .iter()
            .map(|container| (container, ContainerKind::Regular));
        let init = self.0.init_containers().iter().map(|container| {
            let kind = if container.is_sidecar() {
                ContainerKind::Sidecar
            } else {
                ContainerKind::Init
            };
            (container, kind)
        });
        regular.chain(init).map(move |(container, kind)| Container {
            name: container.name(),
            kind,
            amounts: side_of(container.resources(), side),
        })
    }

    fn pod_level(&self, side: Side) -> Amounts {
        side_of(self.0.resources(), side)
    }

    fn overhead(&self) -> Amounts {
        amounts(self.0.overhead())
    }
}

impl SpecResources<'_> {
    /// Returns what the containers need together, without pod-level resources and overhead.
    pub fn for_containers(&self, side: Side) -> Amounts {
        let options = Options {
            skip_pod_level: true,
            exclude_overhead: true,
            ..Options::default()
        };
        match side {
            Side::Requests => kuberules::resources::requests(self, options),
            Side::Limits => kuberules::resources::limits(self, options),
        }
    }
}

fn side_of(resources: ResourceRequirements<'_>, side: Side) -> Amounts {
    amounts(match side {
        Side::Requests => resources.requests(),
        Side::Limits => resources.limits(),
    })
}

/// Parses a resource list. Invalid quantities, which validation reports, are skipped.
pub fn amounts(list: Map<'_, &Value>) -> Amounts {
    let parse = |(name, amount): (&str, &Value)| Some((name.to_owned(), Quantity::from_value(amount).ok()?));
    list.iter().filter_map(parse).collect()
}

/// Returns the name of the QoS class that a new pod gets. As in upstream's `ComputePodQOS`, even an empty
/// `spec.resources` takes the place of the containers' resources.
pub fn qos_class(pod: &Value) -> &'static str {
    let resources = SpecResources(Pod::new(pod).spec());
    if resources.0.resources().is_set() && !has_pod_level(&resources) {
        return QosClass::BestEffort.as_str();
    }
    kuberules::qos::qos_class(&resources).as_str()
}
