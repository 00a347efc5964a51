//! The admission policy of the add-on `registry`.

use crate::cluster::{Cluster, PODS, until};
use crate::pods::with_running_pod;
use http::Method;
use serde_json::{Value, json};

const OBJECTS: &str = include_str!("../../../../client/addons/registry/objects.yaml");
const FOREIGN: &str = "localhost:5000/trireme-private/default-2/app:1";

#[tokio::test(flavor = "multi_thread")]
async fn a_private_image_of_the_registry_runs_only_in_its_namespace() {
    let cluster = Cluster::start().await;
    with_running_pod(&cluster).await;
    let client = cluster.client();
    let pod = |name: &str, image: &str, count: usize| {
        let containers = (0..count).map(|n| json!({"name": format!("c{n}"), "image": image}));
        json!({"metadata": {"name": name}, "spec": {"containers": containers.into_iter().collect::<Vec<_>>()}})
    };
    client.create(PODS, pod("older", FOREIGN, 1)).await;
    for document in OBJECTS.split("\n---\n") {
        let object: Value = yaml::from_slice(document.as_bytes()).expect("YAML");
        let resource = match object["kind"].as_str() {
            Some("ValidatingAdmissionPolicy") => "validatingadmissionpolicies",
            Some("ValidatingAdmissionPolicyBinding") => "validatingadmissionpolicybindings",
            _ => continue,
        };
        client
            .create(
                &format!("/apis/admissionregistration.k8s.io/v1/{resource}?fieldValidation=Strict"),
                object,
            )
            .await;
    }
    let codes = async |image: &str| {
        let plain = json!([{"name": "c", "image": "i"}]);
        let extra = json!([{"name": "d", "image": image}]);
        let mut codes = Vec::new();
        for spec in [
            json!({"containers": extra}),
            json!({"containers": plain, "initContainers": extra}),
            json!({"containers": plain, "volumes": [{"name": "v", "image": {"reference": image}}]}),
        ] {
            let pod = json!({"metadata": {"name": "new"}, "spec": spec});
            codes.push(client.post(&format!("{PODS}?dryRun=All"), pod).await.0);
        }
        for (path, spec) in [
            ("p", json!({"containers": [{"name": "c", "image": image}]})),
            ("p/ephemeralcontainers", json!({"ephemeralContainers": extra})),
        ] {
            let path = format!("{PODS}/{path}?dryRun=All");
            let patch = json!({"spec": spec});
            codes.push(
                client
                    .typed(
                        Method::PATCH,
                        &path,
                        "application/strategic-merge-patch+json",
                        &patch,
                    )
                    .await
                    .0,
            );
        }
        codes
    };
    until("the policy applies", async || codes(FOREIGN).await[0] != 201).await;
    for image in [
        FOREIGN,
        "sha256:0f1e",
        "127.0.0.1:5000/trireme-private/other/trireme-private/default/app",
    ] {
        assert_eq!(codes(image).await, [403; 5], "{image}");
    }
    for image in [
        "localhost:5000/app:1",
        "localhost:5000/trireme-private/default/app:1",
    ] {
        assert_eq!(codes(image).await, [201, 201, 201, 200, 200], "{image}");
    }
    client
        .create(
            PODS,
            pod("large", "localhost:5000/trireme-private/default/app:1", 200),
        )
        .await;
    let older = format!("{PODS}/older");
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    assert_eq!(client.merge(&older, &label).await.0, 200);
    assert_eq!(client.delete(&older).await.0, 200);
}
