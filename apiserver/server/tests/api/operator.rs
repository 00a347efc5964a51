//! A typical operator written with the kube crate: a controller, a finalizer, owned objects, a status.

use crate::cluster::{Cluster, DEADLINE};
use crate::custom::{crd, define};
use crate::kube_client::client;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Resource as _, ResourceExt as _};
use kube_runtime::controller::Action;
use kube_runtime::finalizer::{Error as FinalizerError, Event, finalizer};
use kube_runtime::{Controller, watcher};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const MANAGER: &str = "toy-operator";

struct Context {
    client: kube::Client,
    toys: ApiResource,
}

type Failure = FinalizerError<kube::Error>;

impl Context {
    fn api(&self, toy: &DynamicObject) -> Api<DynamicObject> {
        let namespace = toy.namespace().unwrap_or_default();
        Api::namespaced_with(self.client.clone(), &namespace, &self.toys)
    }
}

/// A toy has a ConfigMap with its size, and a status that says so.
async fn reconcile(toy: Arc<DynamicObject>, context: Arc<Context>) -> Result<Action, Failure> {
    let api = context.api(&toy);
    let status_api = api.clone();
    finalizer(&api, "example.com/toy-operator", toy, |event| async move {
        let Event::Apply(toy) = event else {
            return Ok(Action::await_change());
        };
        let namespace = toy.namespace().unwrap_or_default();
        let maps: Api<ConfigMap> = Api::namespaced(context.client.clone(), &namespace);
        let owner = toy.controller_owner_ref(&context.toys);
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": toy.name_any(), "ownerReferences": [owner]},
            "data": {"size": toy.data["spec"]["size"].to_string()}});
        let apply = PatchParams::apply(MANAGER).force();
        maps.patch(&toy.name_any(), &apply, &Patch::Apply(&map)).await?;
        let status = json!({"apiVersion": "example.com/v1", "kind": "Toy", "status": {"replicas": toy.data["spec"]["size"]}});
        status_api
            .patch_status(&toy.name_any(), &apply, &Patch::Apply(&status))
            .await?;
        Ok(Action::await_change())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_of_the_kube_crate_runs_on_a_custom_resource() {
    let cluster = Cluster::start().await;
    define(&cluster.client(), crd("toys", "Toy")).await;
    let client = client(&cluster);
    let toys = ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk("example.com", "v1", "Toy"), "toys");
    let context = Arc::new(Context {
        client: client.clone(),
        toys: toys.clone(),
    });
    let all: Api<DynamicObject> = Api::all_with(client.clone(), &toys);
    let maps: Api<ConfigMap> = Api::all(client.clone());
    let operator = Controller::new_with(all, watcher::Config::default(), toys.clone())
        .owns(maps, watcher::Config::default())
        .run(
            reconcile,
            |_, _, _| Action::requeue(Duration::from_millis(50)),
            context,
        )
        .for_each(|_| async {});
    let operator = tokio::spawn(operator);

    let api: Api<DynamicObject> = Api::default_namespaced_with(client.clone(), &toys);
    let toy = DynamicObject::new("a", &toys).data(json!({"spec": {"size": 3}}));
    api.create(&PostParams::default(), &toy).await.expect("created");
    let maps: Api<ConfigMap> = Api::default_namespaced(client);
    let deadline = Instant::now() + DEADLINE;
    let until = async |what: &str, size: Option<&str>| loop {
        let map = maps.get_opt("a").await.expect("answered");
        let told = map
            .as_ref()
            .and_then(|map| map.data.as_ref()?.get("size").cloned());
        let toy = api.get_opt("a").await.expect("answered");
        let status = toy.map(|toy| toy.data["status"]["replicas"].to_string());
        if size.is_none_or(|size| told.as_deref() == Some(size)) && status.as_deref() == size {
            return;
        }
        assert!(Instant::now() < deadline, "{what}: {told:?}, {status:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    until("the operator saw the toy", Some("3")).await;
    let larger = json!({"spec": {"size": 4}});
    api.patch("a", &PatchParams::default(), &Patch::Merge(&larger))
        .await
        .expect("patched");
    until("the operator saw the change", Some("4")).await;
    // Owned objects are restored.
    maps.delete("a", &DeleteParams::default()).await.expect("deleted");
    until("the ConfigMap is back", Some("4")).await;
    api.delete("a", &DeleteParams::default()).await.expect("deleted");
    until("the operator let the toy go", None).await;
    operator.abort();
}
