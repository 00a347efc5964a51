//! Defaults and checks a Service's `ipFamilyPolicy` and `ipFamilies`. Follows `initIPFamilyFields` in
//! `pkg/registry/core/service/storage/alloc.go` (1.36).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_strategies_core::validation;
use ipnet::IpNet;
use jsontree::Value;
use kubeview::core_v1::ServiceSpec as Spec;
use kubeview::{Edit, Field, List, View};

use super::family;

const SINGLE: &str = "SingleStack";
const PREFER: &str = "PreferDualStack";
const REQUIRE: &str = "RequireDualStack";

/// The lists that have an item for each IP family, with the names of their items in messages.
const LISTS: [(Field<Spec<'static>>, &str, &str); 2] = [
    (Spec::CLUSTER_IPS, "cluster IP", "cluster IPs"),
    (Spec::IP_FAMILIES, "IP family", "IP families"),
];

/// `networks` are the cluster's Service ranges, of which the first has the default family.
pub(super) fn complete(edit: &mut Edit<'_, Spec<'static>>, old: Spec<'_>, networks: &[IpNet]) -> ErrorList {
    let spec = edit.view();
    // A Service that prefers two families doesn't change by itself when the cluster gains or loses one.
    if [spec.ip_family_policy(), old.ip_family_policy()] == [Some(PREFER); 2]
        && spec.type_() == old.type_()
        && LISTS
            .iter()
            .all(|(field, ..)| spec.get(*field) == old.get(*field))
    {
        return ErrorList::new();
    }
    // A headless Service without a selector may have endpoints of any family.
    let is_free = spec.cluster_ip() == "None" && spec.selector().is_empty();
    let default = old
        .ip_family_policy()
        .unwrap_or(if is_free { REQUIRE } else { SINGLE });
    edit.ip_family_policy().set_default(default);
    let mut errors = validation::cluster_ip_fields(edit.view(), old);
    if !errors.is_empty() {
        return errors;
    }
    errors = apply_policy(edit, old);
    let spec = edit.view();
    let path = FieldPath::new("spec");
    let cluster: Vec<_> = networks.iter().map(|network| family(network.addr())).collect();
    let mut families = spec.ip_families().to_vec();
    for (i, ip) in spec.cluster_ips().iter().enumerate().skip(families.len()) {
        match ip.parse().map(family) {
            Ok(family) if cluster.contains(&family) => families.push(family),
            Ok(family) => {
                let path = path.child("clusterIPs").index(i);
                let ips = spec.cluster_ips().as_slice();
                errors.push(FieldError::invalid(
                    &path,
                    ips,
                    format!("{family} is not configured on this cluster"),
                ));
            }
            Err(_) => break,
        }
    }
    if errors.is_empty() && !is_free {
        if spec.ip_family_policy() == Some(REQUIRE) && cluster.len() < 2 {
            errors.push(policy_error(
                spec,
                "this cluster is not configured for dual-stack services",
            ));
        }
        for (i, family) in families
            .iter()
            .enumerate()
            .filter(|(_, family)| !cluster.contains(family))
        {
            let path = path.child("ipFamilies").index(i);
            errors.push(FieldError::invalid(
                &path,
                *family,
                "not configured on this cluster",
            ));
        }
    }
    let is_dual = spec.ip_family_policy() != Some(SINGLE) && (is_free || cluster.len() > 1);
    for family in cluster.iter().copied().chain(["IPv4", "IPv6"]) {
        if families.len() <= usize::from(is_dual) && !families.contains(&family) {
            families.push(family);
        }
    }
    let families: Vec<_> = families.into_iter().map(str::to_owned).collect();
    edit.ip_families().set(families);
    errors
}

/// Checks the lists against the policy. Changing the policy to `SingleStack` shortens the lists
/// that are unchanged.
fn apply_policy(edit: &mut Edit<'_, Spec<'static>>, old: Spec<'_>) -> ErrorList {
    let mut errors = ErrorList::new();
    let is_single = edit.view().ip_family_policy() == Some(SINGLE);
    for (field, one, many) in LISTS {
        if is_single
            && edit.view().get(field) == old.get(field)
            && let Some(Value::Array(items)) = edit.raw_mut(field)
        {
            items.truncate(1);
        }
        let count = edit.view().get_as::<List<'_, &str>>(field).len();
        let why = if is_single && count == 2 {
            format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {many} are specified")
        } else if !is_single && (1..old.get_as::<List<'_, &str>>(field).len()).contains(&count) {
            format!("must be 'SingleStack' to release the secondary {one}")
        } else {
            continue;
        };
        errors.push(policy_error(edit.view(), &why));
    }
    errors
}

fn policy_error(spec: Spec<'_>, why: &str) -> FieldError {
    FieldError::invalid(
        &FieldPath::new("spec.ipFamilyPolicy"),
        spec.ip_family_policy(),
        why,
    )
}
