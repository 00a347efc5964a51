//! Users who compete for a custom resource, with a quota on its objects and two webhooks that never respond.
//!
//! One webhook is called for every boat, and its failures are ignored. The other is called only for inspected
//! boats, which therefore can't be created.

use super::{User, unless};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::ResourceQuota;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DeleteParams, DynamicObject, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};
use tokio::time::timeout;

/// The name of the quota, and the number of boats that it allows.
pub(crate) const BERTHS: &str = "berths";
pub(crate) const PLACES: usize = 3;
/// The label of boats that the second webhook blocks.
pub(crate) const INSPECTED: &str = "inspected";
/// The default value in the schema.
pub(crate) const FLAG: &str = "white";
const COUNTED: &str = "count/boats.sea.example.com";
/// The time within which every API server knows the quota and the webhooks, if there are no faults.
const KNOWN_MS: u64 = 3_000;

fn resource() -> ApiResource {
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk("sea.example.com", "v1", "Boat"), "boats")
}

/// Creates and deletes boats until the faults are over.
pub async fn create_boats(user: User) {
    install(&user).await;
    user.think(KNOWN_MS, KNOWN_MS + 500).await;
    let boats: Api<DynamicObject> = Api::default_namespaced_with(user.client.clone(), &resource());
    let mut number = 0_u64;
    let mut own = Vec::new();
    while user.run_state.working() {
        number += 1;
        let name = format!("{}-{number}", user.name);
        let inspected = user.random.below(0..4) == 0;
        let mut boat = DynamicObject::new(&name, &resource()).data(json!({"spec": {"ballast": number}}));
        if inspected {
            boat.metadata.labels = Some([(INSPECTED.to_owned(), "yes".to_owned())].into());
        }
        let made = timeout(super::call_limit(), boats.create(&PostParams::default(), &boat)).await;
        match made {
            Ok(Ok(_)) => own.push(name),
            // The boat may have been created; it can be deleted in either case.
            Err(_) => own.push(name),
            Ok(Err(error)) => tracing::debug!(user = user.name, %error, "the boat wasn't created"),
        }
        if own.len() > 1 || user.random.below(0..3) == 0 {
            delete(&user, &boats, own.pop()).await;
        }
        user.think(50, 500).await;
    }
    for name in own {
        delete(&user, &boats, Some(name)).await;
    }
}

async fn delete(user: &User, boats: &Api<DynamicObject>, name: Option<String>) {
    let Some(name) = name else { return };
    user.retry("delete a boat", async || {
        let deleted = boats.delete(&name, &DeleteParams::default()).await;
        unless(deleted.map(|_| ()), &[404])
    })
    .await;
}

/// Every user installs everything; the first one succeeds.
async fn install(user: &User) {
    let definitions: Api<CustomResourceDefinition> = Api::all(user.client.clone());
    let quotas: Api<ResourceQuota> = Api::default_namespaced(user.client.clone());
    let hooks = ApiResource::from_gvk_with_plural(
        &GroupVersionKind::gvk(
            "admissionregistration.k8s.io",
            "v1",
            "ValidatingWebhookConfiguration",
        ),
        "validatingwebhookconfigurations",
    );
    let hooks_api: Api<DynamicObject> = Api::all_with(user.client.clone(), &hooks);
    let configuration = DynamicObject::new("harbour", &hooks).data(webhooks());
    let definition: CustomResourceDefinition = serde_json::from_value(definition()).expect("a definition");
    let quota: ResourceQuota = serde_json::from_value(json!({
        "metadata": {"name": BERTHS}, "spec": {"hard": {COUNTED: PLACES.to_string()}}}))
    .expect("a quota");
    user.retry("forbid inspected boats", async || {
        let created = hooks_api.create(&PostParams::default(), &configuration).await;
        unless(created.map(|_| ()), &[409])
    })
    .await;
    user.retry("define boats", async || {
        let created = definitions.create(&PostParams::default(), &definition).await;
        unless(created.map(|_| ()), &[409])
    })
    .await;
    user.retry("limit boats", async || {
        let created = quotas.create(&PostParams::default(), &quota).await;
        unless(created.map(|_| ()), &[409])
    })
    .await;
    user.retry("wait for the quota", async || {
        let status = quotas.get(BERTHS).await?.status.context("no status")?;
        ensure!(status.hard.is_some_and(|hard| hard.contains_key(COUNTED)));
        Ok(())
    })
    .await;
}

fn definition() -> Value {
    let spec = json!({"type": "object", "properties": {"flag": {"type": "string", "default": FLAG}}});
    json!({"metadata": {"name": "boats.sea.example.com"}, "spec": {"group": "sea.example.com", "scope": "Namespaced",
        "names": {"plural": "boats", "singular": "boat", "kind": "Boat", "listKind": "BoatList"},
        "versions": [{"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}}]}})
}

/// The webhooks' address is a port of the users' machine on which nothing listens.
fn webhooks() -> Value {
    let hook = |name: &str, policy: &str, selector: Value| {
        json!({"name": format!("{name}.sea.example.com"), "failurePolicy": policy, "objectSelector": selector,
            "clientConfig": {"url": "https://users:8444/"}, "timeoutSeconds": 1, "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "rules": [{"apiGroups": ["sea.example.com"], "apiVersions": ["*"],
                "resources": ["boats"], "operations": ["CREATE"]}]})
    };
    json!({"webhooks": [hook("greeter", "Ignore", json!({})),
        hook("inspector", "Fail", json!({"matchLabels": {INSPECTED: "yes"}}))]})
}
