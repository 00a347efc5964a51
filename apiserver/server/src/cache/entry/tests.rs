use crate::cache::{Decoding, Entry, Form, WITHOUT_MANAGED_FIELDS, stored_bytes};
use apiserver_core::authorization::NodeGraph;
use apiserver_core::defaults;
use apiserver_core::field_selector::FieldRule;
use apiserver_core::table::partial_object;
use jsontree::{Map, Value, json};
use std::sync::Arc;

fn pods() -> Decoding {
    Decoding::new(FieldRule::built_in("", "pods", true), None)
}

fn pod(name: &str) -> Value {
    let set: Map = (0..100)
        .map(|number| (format!("f:{number}"), json!({})))
        .collect();
    let mut pod = json!({"kind": "Pod", "apiVersion": "v1",
        "metadata": {"name": name, "namespace": "ns", "ownerReferences": [{"uid": "u"}], "labels": {"app": "web"}, "managedFields": [
            {"manager": "a", "time": name, "fieldsV1": set}, {"manager": "b", "fieldsV1": {"f:status": set}}]},
        "spec": {"nodeName": "n1", "hostNetwork": true, "containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": "Running"}});
    defaults::apply("", "pods", &mut pod);
    pod
}

fn decode(object: &Value, decoding: &Decoding) -> Entry {
    Entry::decode("key".to_owned(), &stored_bytes(object), 7, decoding, None).unwrap()
}

#[test]
fn each_form_equals_the_edited_tree() {
    let mut first = pod("a");
    let mut none = pod("a");
    // Without labels, `managedFields` is the first member of the stored metadata.
    first["metadata"].as_object_mut().unwrap().remove("labels");
    none["metadata"].as_object_mut().unwrap().remove("managedFields");
    let decoding = pods();
    for object in [pod("a"), pod("b"), first, none] {
        let entry = decode(&object, &decoding);
        for (omits_managed_fields, revision) in [(false, 7), (true, 7), (false, 1000), (true, 1000)] {
            let mut expected = object.clone();
            expected["metadata"]["resourceVersion"] = revision.to_string().into();
            if omits_managed_fields {
                expected["metadata"]
                    .as_object_mut()
                    .unwrap()
                    .remove("managedFields");
            }
            let shown = |metadata_version| {
                let form = Form {
                    omits_managed_fields,
                    metadata_version,
                    is_reduced: false,
                };
                serde_json::from_slice::<Value>(&entry.json_as(form, revision)).unwrap()
            };
            assert_eq!(shown(None), expected);
            assert_eq!(shown(Some("v1")), partial_object(&expected, "v1"));
        }
    }
}

#[test]
fn pods_of_one_template_share_labels_field_sets_and_most_of_their_specs() {
    let decoding = pods();
    let [a, b] = ["a", "b"].map(|name| {
        let mut pod = pod(name);
        let token = format!("kube-api-access-{name}");
        pod["spec"]["nodeName"] = name.into();
        pod["spec"]["containers"][0]["args"] = json!(["é".repeat(999), token.repeat(2), "y".repeat(999)]);
        pod["spec"]["volumes"] = json!([{"name": token}, {"name": "z".repeat(999)}]);
        let entry = decode(&pod, &decoding);
        assert_eq!(entry.value()["spec"], pod["spec"]);
        entry
    });
    assert!(Arc::ptr_eq(&a.labels, &b.labels));
    let mut a_pieces = Vec::new();
    let mut own = 0;
    a.write(Form::default(), 7, |piece| a_pieces.push(piece.as_ptr()));
    b.write(Form::default(), 7, |piece| {
        if !a_pieces.contains(&piece.as_ptr()) {
            own += piece.len();
        }
    });
    assert!(
        own + 3800 < b.json_as(WITHOUT_MANAGED_FIELDS, 7).len(),
        "{own} of {}",
        b.size()
    );
}

#[test]
fn an_object_is_served_complete_and_compact_with_its_own_resource_version() {
    let decoding = pods();
    let parsed = decode(&pod("a"), &decoding);
    assert_eq!(parsed.node(), Some("n1"));
    let mut versioned = pod("a");
    versioned["metadata"]["resourceVersion"] = "3".into();
    for text in [format!("{:#}", pod("a")), versioned.to_string()] {
        let entry = Entry::decode("key".to_owned(), text.as_bytes(), 7, &decoding, None).unwrap();
        assert_eq!((entry.json(), &entry.labels), (parsed.json(), &parsed.labels));
    }
    let mut earlier = pod("a");
    earlier["spec"]["containers"][0]
        .as_object_mut()
        .unwrap()
        .remove("resources")
        .unwrap();
    assert_eq!(decode(&earlier, &decoding).json(), parsed.json());
    let text = stored_bytes(&pod("a"));
    for broken in [
        &text[..text.len() - 1],
        br#"{"kind":"Pod","apiVersion":"v1","metadata":{}}"#,
    ] {
        assert!(Entry::decode("key".to_owned(), broken, 7, &decoding, None).is_err());
    }
}

#[test]
fn the_node_authorizer_skips_a_version_of_a_pod_only_if_it_grants_the_same() {
    let decoding = pods();
    let mut before = pod("a");
    before["spec"]["serviceAccountName"] = "account".into();
    before["spec"]["imagePullSecrets"] = json!([{"name": "pull"}]);
    before["spec"]["resourceClaims"] = json!([{"name": "gpu", "resourceClaimTemplateName": "template"}]);
    let graph = |pod: &Value| {
        let mut graph = NodeGraph::default();
        graph.upsert_pod(pod);
        format!("{graph:?}")
    };
    let env = json!([{"name": "debug", "image": "i", "envFrom": [{"secretRef": {"name": "s"}}]}]);
    for (path, value, is_same) in [
        (["status", "phase"], json!("Failed"), true),
        (["metadata", "annotations"], json!({"other": "x"}), true),
        (
            ["metadata", "annotations"],
            json!({"kubernetes.io/config.mirror": "x"}),
            false,
        ),
        (["spec", "nodeName"], json!("n2"), false),
        (["spec", "ephemeralContainers"], env, false),
        (
            ["status", "resourceClaimStatuses"],
            json!([{"name": "gpu", "resourceClaimName": "made"}]),
            false,
        ),
        (
            ["status", "extendedResourceClaimStatus"],
            json!({"resourceClaimName": "extended"}),
            false,
        ),
    ] {
        let mut after = before.clone();
        apiserver_core::tree::set(&mut after, &path, value);
        assert_eq!(graph(&after) == graph(&before), is_same, "{path:?}");
        let [after, before] = [&after, &before].map(|pod| decode(pod, &decoding));
        assert_eq!(after.grants_the_same_as(&before), is_same, "{path:?}");
        assert_eq!(before.grants_the_same_as(&after), is_same, "{path:?}");
    }
}

#[test]
fn a_peer_changes_with_its_phase_only_when_it_ends() {
    let [pending, others @ ..] = ["Pending", "Running", "Failed", "Succeeded"].map(|phase| {
        let mut pod = pod("a");
        pod["status"]["phase"] = json!(phase);
        decode(&pod, &pods())
    });
    assert_eq!(
        others.map(|other| other.has_reduction_of(&pending)),
        [true, false, false]
    );
}

#[test]
fn an_entry_does_not_depend_on_the_previous_one() {
    let decoding = pods();
    let previous = decode(&pod("a"), &decoding);
    assert!(previous.size() >= super::MIN_COMPARED_BYTES);
    for (path, value) in [
        (["status", "phase"], json!("Failed")),
        (["spec", "nodeName"], json!("n2")),
        (["spec", "containers"], json!([{"name": "incomplete"}])),
    ] {
        let mut next = pod("a");
        apiserver_core::tree::set(&mut next, &path, value);
        let entry = Entry::decode("key".into(), &stored_bytes(&next), 7, &decoding, Some(&previous));
        let [own, alone] = [entry.unwrap(), decode(&next, &decoding)];
        assert_eq!(format!("{own:?}"), format!("{alone:?}"));
    }
}
