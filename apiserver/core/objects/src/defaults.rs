//! Defaulting: sets the fields that the user left unset.
//!
//! Follows `pkg/apis/*/*/defaults.go` (1.36). Each function is idempotent.

mod batch;
mod devices;
mod extension;
mod flow_control;
mod networking;
mod pod;
mod service;
mod storage;
mod workload;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsontree::Value;
use kubeview::core_v1::{
    LimitRange, LimitRangeItem, Namespace, Node, NodeSpec, NodeStatus, ResourceQuota, ResourceQuotaSpec,
    ResourceQuotaStatus, Secret,
};
use kubeview::meta_v1::ObjectMeta;
use kubeview::rbac_v1::RoleBinding;
use kubeview::resource_v1::ResourceClaimTemplate;
use kubeview::scheduling_v1::PriorityClass;
use kubeview::{Edit, Field, Map, Object, View};
use quantity::Quantity;

use crate::area::Area;
use crate::{GroupVersionKind, zero_values};

pub use devices::set_taint_times;
pub use service::is_externally_accessible;
pub use storage::copy_data_source;

/// Adds missing non-pointer structs to a stored built-in object, then applies defaults. A stored object
/// may lack both. Returns whether the object changed. `previous` is `null`, or a
/// complete earlier version.
pub fn complete(object: &mut Value, previous: &Value) -> bool {
    let is_alike = |old: &&Value| old["kind"] == object["kind"] && old["apiVersion"] == object["apiVersion"];
    let previous = Some(previous).filter(is_alike).unwrap_or_default();
    if !zero_values::add_structs_to_change(object, previous) {
        return false;
    }
    let given = Object::new(object);
    let kind = GroupVersionKind::from_api_version(given.api_version(), given.kind());
    let mut resources = kubeschema::discovery().resources();
    if let Some((group, _, resource)) =
        resources.find(|(group, _, found)| *group == kind.group && found.kind == kind.kind)
    {
        apply(group, &resource.name, object);
    }
    true
}

/// Fills in the defaults of a built-in resource, and the structs that always exist.
pub fn apply(group: &str, plural: &str, object: &mut Value) {
    match Area::for_resource(group, plural) {
        Area::Workloads => workload::apply(group, plural, object),
        Area::Extensions => extension::apply(group, plural, object),
        Area::Infrastructure => infrastructure(group, plural, object),
    }
    zero_values::add_structs(object);
}

/// Like [`apply`], for an update of `old`. A spec that the update has left alone already has its defaults.
///
/// Only the most frequently written kinds make use of that. Others have defaults that depend on the spec and
/// lie outside of it, or their validation compares the spec with a newly defaulted copy of the old one.
pub fn apply_to_update(group: &str, plural: &str, new: &mut Value, old: &Value) {
    match (group, plural) {
        _ if !new["spec"].shares(&old["spec"]) => return apply(group, plural, new),
        ("", "pods") => pod::status(new, old),
        ("apps", "deployments" | "replicasets" | "daemonsets") => {}
        _ => return apply(group, plural, new),
    }
    zero_values::add_structs_to_change(new, old);
}

fn infrastructure(group: &str, plural: &str, object: &mut Value) {
    match (group, plural) {
        ("", "services") => service::service(object),
        ("", "endpoints") => service::endpoints(object),
        ("", "secrets") => secret(object),
        ("", "namespaces") => namespace(object),
        ("", "nodes") => node(object),
        ("", "persistentvolumes") => storage::volume(object),
        ("", "persistentvolumeclaims") => storage::claim_object(object),
        ("", "limitranges") => limit_range(object),
        ("", "resourcequotas") => resource_quota(object),
        ("discovery.k8s.io", "endpointslices") => service::endpoint_slice(object),
        ("networking.k8s.io", "networkpolicies") => networking::network_policy(object),
        ("networking.k8s.io", "ingressclasses") => networking::ingress_class(object),
        ("rbac.authorization.k8s.io", "rolebindings" | "clusterrolebindings") => role_binding(object),
        ("scheduling.k8s.io", "priorityclasses") => {
            PriorityClass::edit(object)
                .preemption_policy()
                .set_default("PreemptLowerPriority");
        }
        ("resource.k8s.io", "resourceclaims") => devices::claim(object),
        ("resource.k8s.io", "resourceslices") => devices::slice(object),
        ("resource.k8s.io", "resourceclaimtemplates") => {
            devices::claim_spec(ResourceClaimTemplate::edit(object).spec().spec());
        }
        ("storage.k8s.io", "storageclasses") => storage::class(object),
        ("storage.k8s.io", "volumeattachments") => storage::attachment(object),
        ("storage.k8s.io", "csidrivers") => storage::csi_driver(object),
        ("flowcontrol.apiserver.k8s.io", "flowschemas") => flow_control::flow_schema(object),
        ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations") => {
            flow_control::priority_level(object)
        }
        _ => {}
    }
}

/// Rewrites the quantities in `fields` in their canonical form (`0.5` → `500m`). A field holds one quantity
/// or a map of them. Invalid quantities are left unchanged, so that validation reports them.
fn canonicalize<V: View<'static>>(holder: &mut Edit<'_, V>, fields: &[Field<V>]) {
    let rewrite = |value: &mut Value| {
        if let Ok(quantity) = Quantity::from_value(value) {
            *value = quantity.to_stable_string().into();
        }
    };
    for field in fields {
        match holder.raw_mut(*field) {
            Some(Value::Object(quantities)) => quantities.values_mut().for_each(rewrite),
            Some(quantity) => rewrite(quantity),
            None => {}
        }
    }
}

/// Copies the entries of the map `from` that the map `to` lacks.
fn add_missing<V: View<'static>>(holder: &mut Edit<'_, V>, to: Field<V>, from: Field<V>) {
    let [target, source] = [to, from].map(|field| {
        let map = holder.view().raw().and_then(|holder| holder.get(field.name()));
        <Map<&Value> as kubeview::Read>::read(map)
    });
    let missing = source.iter().filter(|(name, _)| !target.contains_key(name));
    let missing: Vec<_> = missing
        .map(|(name, value)| (name.to_owned(), value.clone()))
        .collect();
    if !missing.is_empty() {
        holder.map_mut(to).extend(missing);
    }
}

/// Returns a copy of a template's `labels` as the default for `current`, if `current` is empty
/// and `labels` isn't.
fn inherited(labels: Map<'_, &str>, current: Map<'_, &str>) -> Option<Value> {
    labels
        .raw()
        .filter(|_| current.is_empty() && !labels.is_empty())
        .cloned()
}

/// Defaults a Secret, and moves the write-only `stringData` into `data` as base64.
fn secret(object: &mut Value) {
    let mut secret = Secret::edit(object);
    secret.type_().set_if_zero("Opaque");
    if let Some(Value::Object(texts)) = secret.remove(Secret::STRING_DATA) {
        for (key, text) in texts {
            let encoded = STANDARD.encode(text.as_str().unwrap_or(""));
            secret.map_mut(Secret::DATA).insert(key, encoded.into());
        }
    }
}

fn namespace(object: &mut Value) {
    let mut namespace = Namespace::edit(object);
    namespace.status().phase().set_if_zero("Active");
    let mut metadata = namespace.metadata();
    let name = metadata.view().name().to_owned();
    if !name.is_empty() {
        // Replaces any existing value, because selectors rely on this label to identify namespaces.
        let labels = metadata.map_mut(ObjectMeta::LABELS);
        labels.insert("kubernetes.io/metadata.name".to_owned(), name.into());
    }
}

fn node(object: &mut Value) {
    let mut node = Node::edit(object);
    pod_cidrs(node.spec());
    let mut status = node.status();
    canonicalize(&mut status, &[NodeStatus::CAPACITY, NodeStatus::ALLOCATABLE]);
    if !status.view().has(NodeStatus::ALLOCATABLE) {
        add_missing(&mut status, NodeStatus::ALLOCATABLE, NodeStatus::CAPACITY);
    }
}

/// Makes `podCIDR` the first of `podCIDRs`. If they disagree, `podCIDR` wins, because old clients only know
/// that field (`Convert_v1_NodeSpec_To_core_NodeSpec`).
fn pod_cidrs(mut spec: Edit<'_, NodeSpec<'static>>) {
    match (spec.view().pod_cidr(), spec.view().pod_cidrs().first()) {
        ("", None) => {}
        ("", Some(first)) => {
            let first = first.to_owned();
            spec.pod_cidr().set(first);
        }
        (single, first) if first != Some(single) => {
            let single = single.to_owned();
            spec.pod_cidrs().set([single]);
        }
        _ => {}
    }
}

fn resource_quota(object: &mut Value) {
    let mut quota = ResourceQuota::edit(object);
    canonicalize(&mut quota.spec(), &[ResourceQuotaSpec::HARD]);
    canonicalize(
        &mut quota.status(),
        &[ResourceQuotaStatus::HARD, ResourceQuotaStatus::USED],
    );
}

/// For containers, `default` defaults to `max`, and `defaultRequest` to `default` or else `min`
/// (`SetDefaults_LimitRangeItem`).
fn limit_range(object: &mut Value) {
    use LimitRangeItem as Item;
    for mut item in LimitRange::edit(object).spec().limits() {
        canonicalize(&mut item, &[Item::MAX, Item::MIN, Item::MAX_LIMIT_REQUEST_RATIO]);
        canonicalize(&mut item, &[Item::DEFAULT, Item::DEFAULT_REQUEST]);
        if item.view().type_() == "Container" {
            add_missing(&mut item, Item::DEFAULT, Item::MAX);
            add_missing(&mut item, Item::DEFAULT_REQUEST, Item::DEFAULT);
            add_missing(&mut item, Item::DEFAULT_REQUEST, Item::MIN);
        }
    }
}

/// Defaults a RoleBinding or a ClusterRoleBinding, which have the same fields.
fn role_binding(object: &mut Value) {
    const GROUP: &str = "rbac.authorization.k8s.io";
    let mut binding = RoleBinding::edit(object);
    binding.role_ref().api_group().set_if_zero(GROUP);
    for mut subject in binding.subjects() {
        if matches!(subject.view().kind(), "User" | "Group") {
            subject.api_group().set_if_zero(GROUP);
        }
    }
}

#[cfg(test)]
mod tests;
