//! Walks the schemas of volumes. A source is refused by its name, or each of its fields changes
//! what the agent does.

use super::{ClaimedVolume, VolumeError, volume_plan};
use kubeschema::Schema;
use nodeagent_pod_core::{EnvironmentSources, PodModel};
use serde_json::{Value, from_value, json};
use std::sync::Arc;

/// The fields that are for others than the node.
const IGNORED_FIELDS: [&str; 15] = [
    // Validation allows only `v1`.
    "/fieldRef/apiVersion",
    // Controllers and the sidecars of CSI drivers read these.
    "/ephemeral/volumeClaimTemplate",
    "/csi/controllerExpandSecretRef",
    "/csi/controllerPublishSecretRef",
    "/persistentVolumeReclaimPolicy",
    "/storageClassName",
    "/volumeAttributesClassName",
    // `check_binding`, `Expansion` and `kuberules::node_affinity` have their own tests.
    "/claimRef",
    "/capacity",
    "/nodeSelectorTerms/matchFields",
    // CSI migration passes none of these to the driver. The kind is only checked.
    "/azureDisk/diskName",
    "/azureDisk/kind",
    "/cinder/secretRef",
    "/portworxVolume/readOnly",
    "/vsphereVolume/storagePolicyID",
];

type Resolve = fn(&Value) -> Result<String, VolumeError>;

fn model(volume: &Value) -> PodModel {
    let pod = json!({"metadata": {"name": "p"}, "spec": {"volumes": [volume],
        "containers": [{"name": "c", "resources": {"limits": {"cpu": "2"}}}]}});
    PodModel::new(Arc::new(from_value(pod).unwrap()))
}

fn for_pod(volume: &Value) -> Result<String, VolumeError> {
    let objects = json!({"o": {"data": {"k": "eA=="}}});
    let sources = EnvironmentSources {
        config_maps: from_value(objects.clone()).unwrap(),
        secrets: from_value(objects).unwrap(),
        ..EnvironmentSources::default()
    };
    let model = model(volume);
    let plan = volume_plan(&model, model.volumes().next().unwrap(), &sources)?;
    Ok(format!("{plan:?}"))
}

fn persistent(spec: &Value) -> Result<String, VolumeError> {
    let model = model(&json!({"persistentVolumeClaim": {}}));
    let bound = from_value(json!({"metadata": {"name": "pv"}, "spec": spec})).unwrap();
    let volume = ClaimedVolume::new(&model, model.volumes().next().unwrap(), &bound)?;
    Ok(format!("{volume:?}"))
}

/// Returns the fields below `path` that have no effect in any sample.
/// Each place is a sample and a pointer into it.
fn ignored(schema: Schema<'_>, path: &str, places: &[(&Value, String)], resolve: Resolve) -> Vec<String> {
    let inside = |step: &str| -> Vec<_> {
        let inner = places
            .iter()
            .map(|(sample, at)| (*sample, format!("{at}/{step}")));
        inner
            .filter(|(sample, at)| sample.pointer(at).is_some())
            .collect()
    };
    if let Some(item) = schema.item() {
        return ignored(item, path, &[inside("0"), inside("1")].concat(), resolve);
    }
    let mut found = Vec::new();
    for (field, inner) in schema.object().iter().flat_map(|object| object.fields()) {
        let name = &*field.json;
        let path = format!("{path}/{}", field.json);
        if IGNORED_FIELDS.iter().any(|end| path.ends_with(end)) {
            continue;
        }
        let with = |(sample, at): &(&Value, String), value| {
            let mut changed = Value::clone(sample);
            *changed.pointer_mut(at).unwrap() = value;
            resolve(&changed)
        };
        let set = inside(name);
        if set
            .iter()
            .any(|place| with(place, Value::Null) != resolve(place.0))
        {
            found.extend(ignored(inner, &path, &set, resolve));
        } else if inner.object().is_none()
            || !matches!(with(&places[0], json!({name: {}})), Err(VolumeError::Unsupported(named, _)) if named == name)
        {
            found.push(path);
        }
    }
    found
}

fn check(schema: Option<Schema<'_>>, samples: &[Value], resolve: Resolve) {
    for sample in samples {
        assert_eq!(resolve(sample).err(), None, "{sample}");
    }
    let places: Vec<_> = samples.iter().map(|sample| (sample, String::new())).collect();
    assert_eq!(ignored(schema.unwrap(), "", &places, resolve), [""; 0]);
}

fn spec_of(kind: &str) -> Option<Schema<'static>> {
    kubeschema::schema_for("", "v1", kind)?.field("spec")
}

#[test]
fn each_field_of_a_pods_volume_has_an_effect_or_is_refused() {
    let keys = json!({"name": "o", "secretName": "o", "defaultMode": 1, "optional": true,
        "items": [{"key": "k", "path": "a", "mode": 2}, {"key": "k", "path": "b"}, {"key": "absent", "path": "c"}]});
    let downward = json!({"defaultMode": 1, "items": [{"path": "a", "mode": 2, "fieldRef": {"fieldPath": "metadata.name"}},
        {"path": "b", "resourceFieldRef": {"containerName": "c", "resource": "limits.cpu", "divisor": "1m"}}]});
    let token = json!({"path": "t", "audience": "a", "expirationSeconds": 700});
    let mut samples = vec![
        json!({"emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}),
        json!({"hostPath": {"path": "/a", "type": "File"}}),
        json!({"nfs": {"server": "s", "path": "/a", "readOnly": true}}),
        json!({"image": {"reference": "i", "pullPolicy": "Never"}}),
        json!({"persistentVolumeClaim": {"claimName": "c", "readOnly": true}}),
        json!({"name": "v", "ephemeral": {}}),
        json!({"csi": {"driver": "d", "fsType": "xfs", "readOnly": true, "volumeAttributes": {"a": "b"},
            "nodePublishSecretRef": {"name": "s"}}}),
        json!({"projected": {"defaultMode": 1, "sources": [{"serviceAccountToken": token}]}}),
    ];
    for files in [
        json!({"configMap": keys}),
        json!({"secret": keys}),
        json!({"downwardAPI": downward}),
    ] {
        samples.extend([json!({"projected": {"sources": [files]}}), files]);
    }
    check(
        spec_of("Pod").and_then(|spec| spec.field("volumes")?.item()),
        &samples,
        for_pod,
    );
}

#[test]
fn each_field_of_a_persistent_volume_has_an_effect_or_is_refused() {
    let secret = json!({"namespace": "n", "name": "s"});
    let term = json!({"matchExpressions": [{"key": "k", "operator": "In", "values": ["v"]}]});
    let sources = [
        json!({"hostPath": {"path": "/a", "type": "File"}}),
        json!({"local": {"path": "/a", "fsType": "xfs"}}),
        json!({"nfs": {"server": "s", "path": "/a", "readOnly": true}}),
        json!({"csi": {"driver": "d", "volumeHandle": "h", "fsType": "xfs", "readOnly": true, "volumeAttributes": {"a": "b"},
            "nodeStageSecretRef": secret, "nodePublishSecretRef": secret, "nodeExpandSecretRef": secret}}),
        json!({"awsElasticBlockStore": {"volumeID": "v", "fsType": "xfs", "partition": 1, "readOnly": true}}),
        json!({"azureDisk": {"diskURI": "v", "cachingMode": "None", "fsType": "xfs", "readOnly": true}}),
        json!({"azureFile": {"shareName": "v", "secretName": "s", "secretNamespace": "n", "readOnly": true}}),
        json!({"cinder": {"volumeID": "v", "fsType": "xfs", "readOnly": true}}),
        json!({"gcePersistentDisk": {"pdName": "v", "fsType": "xfs", "partition": 1, "readOnly": true}}),
        json!({"portworxVolume": {"volumeID": "v", "fsType": "xfs"}}),
        json!({"vsphereVolume": {"volumePath": "v", "fsType": "xfs", "storagePolicyName": "p"}}),
    ];
    let mut general = json!({"accessModes": ["ReadWriteOncePod"], "mountOptions": ["noexec"], "volumeMode": "Block",
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    for source in &sources {
        for (name, value) in general.as_object().unwrap() {
            let mut changed = source.clone();
            changed[name] = value.clone();
            assert_ne!(persistent(&changed), persistent(source), "{changed}");
        }
    }
    general["local"] = json!({});
    check(
        spec_of("PersistentVolume"),
        &[&sources[..], &[general]].concat(),
        persistent,
    );
}
