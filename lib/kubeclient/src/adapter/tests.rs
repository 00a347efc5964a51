use super::route::Route;
use super::stand_ins::RESERVED_KEYS;
use super::{Unreadable, adapt, check, events, is_unreadable, outbound};
use bytes::BytesMut;
use k8s_openapi::api;
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration;
use kube::core::{DynamicObject, ObjectList, WatchEvent};
use kubeschema::{Scalar, Schema, Shape};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const LAST_SECOND: &str = "9999-12-31T23:59:59Z";

fn route(path: &str) -> Option<Route> {
    Route::from_request(&http::Request::get(path).body(()).unwrap().into_parts().0)
}

fn read<T: DeserializeOwned>(path: &str, response: &Value) -> (T, Vec<Unreadable>) {
    let (body, unreadable) = adapt(&route(path).unwrap(), response.to_string().into());
    (serde_json::from_slice(&body).expect(path), unreadable)
}

fn write(path: &str, object: &impl serde::Serialize) -> Result<String, Unreadable> {
    let body = json!(object).to_string();
    Ok(outbound::restore(&body, route(path).unwrap().request)?.unwrap_or(body))
}

fn nested(levels: usize) -> Value {
    (0..levels).fold(json!(1), |inner, _| {
        Value::Object([("a".to_owned(), inner)].into_iter().collect())
    })
}

/// The values for all fields of an object.
struct Filling {
    /// Without fraction and zone. `None` leaves all times out.
    time: Option<&'static str>,
    number: i64,
    opaque: Value,
}

impl Filling {
    fn generate(&self, schema: Schema<'_>) -> Option<Value> {
        Some(match schema.shape() {
            Shape::Scalar(Scalar::Time) => json!(format!("{}Z", self.time?)),
            Shape::Scalar(Scalar::MicroTime) => json!(format!("{}.999999Z", self.time?)),
            Shape::Scalar(Scalar::IntOrString) if self.number == 0 => json!("5%"),
            Shape::Scalar(Scalar::Int32 | Scalar::IntOrString) => json!(self.number >> 32),
            Shape::Scalar(Scalar::Int64) => json!(self.number),
            Shape::Scalar(Scalar::Double) => json!(0.5),
            Shape::Scalar(Scalar::Bool) => json!(true),
            Shape::Scalar(Scalar::Bytes) => json!("/+8="),
            Shape::Scalar(Scalar::Quantity) => json!("9e99"),
            // Text that looks like a stand-in has to stay as it is.
            Shape::Scalar(Scalar::String | Scalar::Duration) => json!("9871-12-31T23:59:59Z"),
            Shape::Any(_) => self.opaque.clone(),
            Shape::List { item, .. } => Value::Array(vec![self.generate(item)?]),
            Shape::Map { value, .. } => json!({"k\"": self.generate(value)?}),
            Shape::Object(object) if object.def.name.ends_with("JSONSchemaProps") => {
                json!({"type": "object"})
            }
            Shape::Object(object) => {
                let fields = object
                    .fields()
                    .filter_map(|(field, schema)| Some((field.json.clone(), self.generate(schema)?)));
                let mut value: Value = fields.collect();
                if let Some(kind) = object.def.kinds.first() {
                    value["apiVersion"] = json!(kind.api_version());
                    value["kind"] = json!(kind.kind);
                }
                value
            }
        })
    }
}

/// Passes an object through the type of its kind.
fn through_type(api_version: &str, kind: &str, object: &[u8]) -> Value {
    use k8s_openapi::Resource as _;
    macro_rules! kinds {
        ($($($module:ident)::+ { $($kind:ident)+ })+) => {$({
            use $($module)::+ as group;
            $(if (group::$kind::API_VERSION, group::$kind::KIND) == (api_version, kind) {
                return json!(serde_json::from_slice::<group::$kind>(object).expect(kind));
            })+
        })+};
    }
    kinds! {
        api::core::v1 { Binding ComponentStatus ConfigMap Endpoints Event LimitRange Namespace Node
            PersistentVolumeClaim PersistentVolume Pod PodTemplate ReplicationController ResourceQuota Secret
            ServiceAccount Service }
        apiregistration::v1 { APIService }
        api::apps::v1 { ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet }
        api::events::v1 { Event }
        api::authentication::v1 { SelfSubjectReview TokenReview }
        api::authorization::v1 { LocalSubjectAccessReview SelfSubjectAccessReview SelfSubjectRulesReview
            SubjectAccessReview }
        api::autoscaling::v2 { HorizontalPodAutoscaler }
        api::autoscaling::v1 { HorizontalPodAutoscaler }
        api::batch::v1 { CronJob Job }
        api::certificates::v1 { CertificateSigningRequest }
        api::networking::v1 { IngressClass Ingress IPAddress NetworkPolicy ServiceCIDR }
        api::policy::v1 { PodDisruptionBudget }
        api::rbac::v1 { ClusterRoleBinding ClusterRole RoleBinding Role }
        api::storage::v1 { CSIDriver CSINode CSIStorageCapacity StorageClass VolumeAttachment
            VolumeAttributesClass }
        api::admissionregistration::v1 { MutatingAdmissionPolicy MutatingAdmissionPolicyBinding
            MutatingWebhookConfiguration ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding
            ValidatingWebhookConfiguration }
        apiextensions::v1 { CustomResourceDefinition }
        api::scheduling::v1 { PriorityClass }
        api::coordination::v1 { Lease }
        api::node::v1 { RuntimeClass }
        api::discovery::v1 { EndpointSlice }
        api::resource::v1 { DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice }
        api::flowcontrol::v1 { FlowSchema PriorityLevelConfiguration }
    }
    panic!("add {api_version} {kind} to this list");
}

#[test]
fn every_served_kind_is_read_and_written_back_unchanged_with_extreme_values_in_all_fields() {
    let fillings = [
        (Some("2026-01-02T03:04:05"), 0, nested(100)),
        (Some("9999-12-31T23:59:59"), i64::MAX, nested(130)),
        (Some("9999-12-30T22:00:01"), 0, json!({RESERVED_KEYS[0]: "1"})),
        (Some("9999-12-30T22:00:00"), 0, json!({RESERVED_KEYS[1]: 1})),
        (Some("0000-01-01T00:00:00"), i64::MIN, json!([null])),
        (None, 0, json!({})),
    ];
    for (index, (time, number, opaque)) in fillings.into_iter().enumerate() {
        let filling = Filling { time, number, opaque };
        for (group, version, resource) in kubeschema::discovery().resources() {
            let path = format!("/apis/{group}/{version}/{}", resource.name).replace("/apis//", "/api/");
            let stored = filling
                .generate(kubeschema::schema_for(group, version, &resource.kind).unwrap())
                .unwrap();
            let list = json!({"items": [stored]});
            if index == 0 {
                assert!(
                    check::fits(&list.to_string(), route(&path).unwrap().response),
                    "{path} is rewritten needlessly"
                );
            }
            let (list, unreadable) = read::<Value>(&path, &list);
            assert_eq!(unreadable, [], "{path}");
            let item = list["items"][0].to_string();
            let typed = through_type(
                stored["apiVersion"].as_str().unwrap(),
                &resource.kind,
                item.as_bytes(),
            );
            assert_eq!(
                write(&path, &typed),
                Ok(stored.to_string()),
                "{path}, filling {index}"
            );
        }
    }
}

#[test]
fn a_claim_template_with_a_wrong_kind_is_corrected() {
    let templates = json!([{"apiVersion": "apps/v1"}, {"kind": "Claim"}, {"kind": null}]);
    let set = json!({"spec": {"volumeClaimTemplates": templates}});
    let (set, unreadable) = read::<StatefulSet>("/apis/apps/v1/namespaces/a/statefulsets/db/status", &set);
    assert_eq!(set.spec.unwrap().volume_claim_templates.unwrap().len(), 3);
    assert_eq!(unreadable, []);
}

#[test]
fn null_and_empty_times_are_read() {
    let status = json!({"disruptedPods": {"a": ""}, "conditions": [{"lastTransitionTime": null}]});
    let path = "/apis/policy/v1/namespaces/a/poddisruptionbudgets/b";
    let (_, unreadable) = read::<api::policy::v1::PodDisruptionBudget>(path, &json!({"status": status}));
    assert_eq!(unreadable, []);
}

/// Otherwise the controller would create one revision after another.
#[test]
fn the_template_in_a_revision_equals_that_of_its_owner() {
    let entries = [100, 101].map(|levels| json!({"fieldsV1": nested(levels), "time": LAST_SECOND}));
    let stored = json!({"spec": {"template": {"metadata": {"managedFields": entries}}}});
    let (set, _) = read::<StatefulSet>("/apis/apps/v1/namespaces/a/statefulsets/db", &stored);
    let path = "/apis/apps/v1/namespaces/a/controllerrevisions/db-1";
    let (revision, _) = read::<ControllerRevision>(path, &json!({"data": stored}));
    assert!(write(path, &revision).unwrap().contains(&stored.to_string()));
    assert_eq!(
        revision.data.unwrap().0["spec"]["template"],
        json!(set.spec.unwrap().template)
    );
}

#[test]
fn a_custom_resource_of_any_depth_is_listed() {
    let spec = "[".repeat(100_000) + &"]".repeat(100_000);
    let list =
        format!(r#"{{"items":[{{"metadata":{{"deletionTimestamp":"{LAST_SECOND}"}},"spec":{spec}}}]}}"#);
    let (body, _) = adapt(&route("/apis/example.com/v1/boats").unwrap(), list.into());
    let list: ObjectList<DynamicObject> = serde_json::from_slice(&body).unwrap();
    assert!(list.items[0].metadata.deletion_timestamp.is_some());
}

#[test]
fn an_unreadable_object_stays_in_its_list_and_cannot_be_written_back() {
    for port in [json!(1_u64 << 40), json!(0.5), json!({})] {
        let bad =
            json!({"metadata": {"namespace": "a", "name": "bad"}, "spec": {"ports": [{"targetPort": port}]}});
        let list = json!({"items": [bad, {"metadata": {"name": "good"}}]});
        let (list, unreadable) = read::<ObjectList<Service>>("/api/v1/services", &list);
        let marks: Vec<bool> = list.iter().map(|item| is_unreadable(&item.metadata)).collect();
        assert_eq!(marks, [true, false]);
        let rejection = write("/api/v1/services", &list.items[0]).unwrap_err();
        assert_eq!(
            rejection.to_string(),
            "the field .spec.ports.targetPort of a/bad doesn't fit its schema"
        );
        assert_eq!(unreadable, [rejection]);
    }
}

#[test]
fn events_are_adapted_however_the_stream_is_cut() {
    let added = json!({"type": "ADDED", "object": {"status": {"startTime": LAST_SECOND}}});
    let expired = json!({"type": "ERROR", "object": {"kind": "Status", "status": "Failure", "code": 410}});
    let stream = format!("{added}\n{expired}\n");
    let route = route("/api/v1/pods?watch=true").unwrap();
    for size in 1..=stream.len() {
        let mut partial = BytesMut::new();
        let chunks = stream.as_bytes().chunks(size);
        let text = String::from_utf8(
            chunks
                .flat_map(|chunk| events(&route, &mut partial, chunk))
                .collect(),
        )
        .unwrap();
        let (first, second) = text.split_once('\n').unwrap();
        std::assert_matches!(serde_json::from_str(first), Ok(WatchEvent::<Pod>::Added(_)));
        assert_eq!(second, format!("{expired}\n"));
    }
}

#[test]
fn bodies_that_are_no_objects_are_left_alone() {
    for path in [
        "/readyz",
        "/apis/apps/v1",
        "/api/v1/namespaces/a/pods/b/log",
        "/api/v1/nodes/a/proxy/pods",
    ] {
        assert!(route(path).is_none(), "{path}");
    }
}

#[test]
fn only_a_status_says_that_an_object_is_gone() {
    for (body, is_gone, code) in [
        (r#"{"kind":"Status","reason":"NotFound","code":404}"#, true, 404),
        (r#"{"message":"no route","code":404}"#, false, 404),
        (r#"{"message":"no route"}"#, false, 0),
        ("<h1>404 Not Found</h1>", false, 404),
    ] {
        let status: kube::core::Status =
            serde_json::from_slice(&super::not_found(body.into()).unwrap()).unwrap();
        assert_eq!((status.is_not_found(), status.code), (is_gone, code), "{body}");
    }
}
