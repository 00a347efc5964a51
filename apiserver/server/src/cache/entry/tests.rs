use super::{Decoding, Entry, Form, Outline, WITHOUT_MANAGED_FIELDS, stored_bytes};
use apiserver_core::authorization::NodeGraph;
use apiserver_core::defaults;
use apiserver_core::field_selector::FieldRule;
use apiserver_core::table::partial_object;
use serde_json::{Map, Value, json};
use std::sync::Arc;

fn pods() -> Decoding {
    Decoding::new(FieldRule::built_in("", "pods", true), None)
}

fn pod(name: &str) -> Value {
    let set: Map<_, _> = (0..100)
        .map(|number| (format!("f:{number}"), json!({})))
        .collect();
    let mut pod = json!({"kind": "Pod", "apiVersion": "v1",
        "metadata": {"name": name, "namespace": "ns", "labels": {"app": "web"}, "managedFields": [
            {"manager": "a", "time": name, "fieldsV1": set}, {"manager": "b", "fieldsV1": {"f:status": set}}]},
        "spec": {"nodeName": "n1", "hostNetwork": true, "containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": "Running"}});
    defaults::apply("", "pods", &mut pod);
    pod
}

fn decode(object: &Value, decoding: &Decoding) -> Entry {
    Entry::decode("key".to_owned(), &stored_bytes(object), 7, decoding).unwrap()
}

#[test]
fn each_form_equals_the_edited_tree() {
    let (mut first, mut none) = (pod("a"), pod("a"));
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
fn pods_of_one_template_share_labels_and_field_sets() {
    let decoding = pods();
    let [a, b] = ["a", "b"].map(|name| decode(&pod(name), &decoding));
    assert!(Arc::ptr_eq(&a.labels, &b.labels));
    let (mut of_a, mut own) = (Vec::new(), 0);
    a.write(Form::default(), 7, |piece| of_a.push(piece.as_ptr()));
    b.write(Form::default(), 7, |piece| {
        if !of_a.contains(&piece.as_ptr()) {
            own += piece.len();
        }
    });
    assert!(
        own < b.json_as(WITHOUT_MANAGED_FIELDS, 7).len() + 200,
        "{own} of {}",
        b.size()
    );
}

#[test]
fn a_complete_object_needs_no_tree_and_an_incomplete_one_is_completed() {
    let decoding = pods();
    let parsed = decode(&pod("a"), &decoding);
    assert!(decoding.scan(&stored_bytes(&pod("a"))).is_some());
    let scanned = decode(&pod("a"), &decoding);
    assert_eq!(scanned.fields.values, parsed.fields.values);
    assert_eq!((scanned.node(), scanned.json()), (Some("n1"), parsed.json()));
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
        assert!(Entry::decode("key".to_owned(), broken, 7, &decoding).is_err());
    }
}

#[test]
fn fields_with_another_source_than_their_name_are_scanned() {
    let event = json!({"kind": "Event", "apiVersion": "v1", "reportingComponent": "me"});
    let job = json!({"kind": "Job", "apiVersion": "batch/v1", "status": {"succeeded": 3}});
    for (group, plural, mut object, field, expected) in [
        ("", "events", event, "source", "me"),
        ("batch", "jobs", job, "status.successful", "3"),
    ] {
        object["metadata"] = json!({"name": "a"});
        defaults::apply(group, plural, &mut object);
        let decoding = Decoding::new(FieldRule::built_in(group, plural, true), None);
        // The first object is parsed, and the second is scanned.
        for _ in 0..2 {
            assert_eq!(decode(&object, &decoding).fields.get(field), Some(expected));
        }
    }
}

#[test]
fn the_node_authorizer_finds_all_references_in_the_outline_of_a_pod() {
    let containers = |name: &str| {
        json!([{"name": name, "image": "i", "envFrom": [{"configMapRef": {"name": name}}],
            "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": name, "key": "k"}}}]}])
    };
    let mut object = pod("a");
    object["spec"] = json!({"nodeName": "n1", "serviceAccountName": "account", "imagePullSecrets": [{"name": "pull"}],
        "containers": containers("c"), "initContainers": containers("i"), "ephemeralContainers": containers("e"),
        "volumes": [{"name": "v", "ephemeral": {}}, {"name": "s", "secret": {"secretName": "mounted"}}],
        "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "template"}]});
    object["status"] = json!({"resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": "generated"}],
        "extendedResourceClaimStatus": {"resourceClaimName": "extended"}});
    let graph = |pod: &Value| {
        let mut graph = NodeGraph::default();
        graph.upsert_pod(pod);
        format!("{graph:?}")
    };
    for annotation in ["other", "kubernetes.io/config.mirror"] {
        object["metadata"]["annotations"] = json!({annotation: "x"});
        let entry = decode(&object, &pods());
        let outlined = graph(&entry.outlined(&Outline::new(NodeGraph::POD_PATHS)));
        assert_eq!(outlined, graph(&entry.value()));
        assert_eq!(outlined.contains("mounted"), annotation == "other");
    }
}
