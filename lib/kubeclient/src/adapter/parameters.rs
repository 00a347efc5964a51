//! Keeps the opaque parameters of a cached ResourceClaim as text.
//! As a tree, they can take a hundred times their size.

use super::stand_ins::VERBATIM;
use k8s_openapi::api::resource::v1::ResourceClaim;
use serde_json::json;

/// Parameters with up to this many objects stay as they are, because a stand-in would save little.
const MAX_OBJECTS: usize = 4;

/// Replaces the claim's opaque parameters with stand-ins. The client restores them in every request.
pub fn pack_parameters(claim: &mut ResourceClaim) {
    let requested = claim
        .spec
        .devices
        .as_mut()
        .and_then(|devices| devices.config.as_mut());
    let requested = requested.into_iter().flatten().map(|config| &mut config.opaque);
    let allocation = claim
        .status
        .as_mut()
        .and_then(|status| status.allocation.as_mut());
    let allocated = allocation.and_then(|allocation| allocation.devices.as_mut()?.config.as_mut());
    let allocated = allocated.into_iter().flatten().map(|config| &mut config.opaque);
    for opaque in requested.chain(allocated).flatten() {
        let parameters = &mut opaque.parameters.0;
        let text = parameters.to_string();
        if parameters.get(VERBATIM).is_none() && text.matches('{').count() > MAX_OBJECTS {
            *parameters = json!({VERBATIM: text});
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{outbound::restore, slot::Slot};
    use super::{ResourceClaim, json, pack_parameters};

    #[test]
    fn packed_parameters_are_written_as_they_were_read() {
        let opaque = json!({"driver": "d", "parameters": {"items": vec![json!({"a": 1}); 100]}});
        let part = json!({"devices": {"config": [{"opaque": opaque}]}});
        let whole: ResourceClaim =
            serde_json::from_value(json!({"spec": part, "status": {"allocation": part}})).unwrap();
        let mut claim = whole.clone();
        pack_parameters(&mut claim);
        pack_parameters(&mut claim);
        let packed = json!(claim).to_string();
        assert!(!packed.contains(r#"{"a":1}"#));
        let slot = Slot::root(kubeschema::schema_for("resource.k8s.io", "v1", "ResourceClaim"));
        let sent = restore(&packed, slot).unwrap().unwrap();
        assert_eq!(serde_json::from_str::<ResourceClaim>(&sent).unwrap(), whole);
    }
}
