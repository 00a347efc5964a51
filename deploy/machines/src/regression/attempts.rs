//! Tries a server with the requests that a cluster lives on. Its readiness depends on none of them.
//!
//! All writes are dry runs.

use super::{Problem, Problems};
use anyhow::{anyhow, ensure};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kubeclient::Credentials;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use support::Env;
use trireme_config::api::{self, bounded, is_status, with_retries};
use trireme_config::flags::Server;
use trireme_config::pki::{Holder, Pki};
use trireme_host::output::explain;

/// Of so many pods, those of so many workloads are tried.
const MAX_LISTED: u32 = 500;
const MAX_WORKLOADS: usize = 32;
const NAME: &str = "trireme-trial";

/// The server has accepted a request, with a wrong result.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Wrong(&'static str);

/// What is tried both before and after a restart.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Subjects {
    node: Option<String>,
    /// The token of a service account without permissions. It stands for those that pods have.
    token: Option<String>,
    /// The namespace and the name of one pod of each workload.
    pods: Vec<(String, String)>,
}

impl Subjects {
    /// Leaves out what the server doesn't provide, because the restart may be what repairs that.
    pub async fn choose(admin: &kube::Client) -> Self {
        let (nodes, pods) = (Api::<Node>::all(admin.clone()), Api::<Pod>::all(admin.clone()));
        let one = ListParams::default().limit(1);
        let running = ListParams::default()
            .fields("status.phase=Running")
            .limit(MAX_LISTED);
        let mut pods = with_retries(|| pods.list(&running))
            .await
            .map_or(Vec::new(), |list| list.items);
        let mut owners = BTreeSet::new();
        pods.retain(|pod| {
            let owner = pod.owner_references().first();
            owner.is_some_and(|owner| owner.kind != "Node" && owners.insert(owner.uid.clone()))
        });
        // Admission differs mostly by namespace, so one pod of each comes first.
        let mut namespaces = BTreeSet::new();
        pods.sort_by_cached_key(|pod| !namespaces.insert(pod.namespace()));
        pods.truncate(MAX_WORKLOADS);
        let path = "/api/v1/namespaces/kube-public/serviceaccounts/default/token";
        let issued = post(admin, path, json!({"spec": {}})).await.unwrap_or_default();
        let nodes = with_retries(|| nodes.list(&one)).await;
        Self {
            node: nodes.ok().and_then(|mut list| list.items.pop()?.metadata.name),
            token: issued["status"]["token"].as_str().map(str::to_owned),
            pods: pods
                .iter()
                .filter_map(|pod| Some((pod.namespace()?, pod.name_any())))
                .collect(),
        }
    }
}

pub(super) async fn run(env: &Env, server: &Server, admin: &kube::Client, subjects: &Subjects) -> Problems {
    let pki = Pki::new(&server.keys.pki);
    let client = |credentials| api::client(env, &[server.api_address()], &pki.ca()?, credentials);
    let mut found = Problems::new();
    let mut note = |what: &str, result: anyhow::Result<()>| {
        found.extend(result.err().map(|error| (what.to_owned(), problem(what, &error))));
    };
    for (holder, name) in [
        (Holder::Scheduler, "scheduler"),
        (Holder::ControllerManager, "controllers"),
    ] {
        let listing = async {
            let client = client(Credentials::Certificate(pki.identity(holder)?))?;
            api::get(&client, "/api/v1/namespaces?limit=1").await.map(drop)
        };
        note(&format!("it doesn't serve the {name}"), listing.await);
    }
    if let Some(node) = &subjects.node {
        let reporting = async {
            let identity = pki.node_identity(node, env.clock.now())?;
            report_status(client(Credentials::Certificate(identity))?, node).await
        };
        note("nodes can't report to it", reporting.await);
    }
    if let Some(token) = &subjects.token {
        let asking = async {
            api::get(&client(Credentials::Token(token.clone()))?, "/api")
                .await
                .map(drop)
        };
        note("the tokens of running pods don't work", asking.await);
    }
    let review = review_a_stranger(admin).await;
    if let Ok(status) = &review
        && let Some(error) = status["evaluationError"].as_str()
    {
        note("an authorizer doesn't work", Err(anyhow!("{error}")));
    }
    note("permissions aren't enforced", is_refused(review));
    note("new pods don't work", admits_a_harmless_pod(admin).await);
    let replacing = subjects
        .pods
        .iter()
        .map(|(namespace, name)| admits_a_copy(admin, namespace, name));
    let replaced = join_all(replacing.into_iter().collect::<Vec<_>>()).await;
    for ((namespace, name), result) in subjects.pods.iter().zip(replaced) {
        note(
            &format!("the pod {namespace}/{name} couldn't be replaced"),
            result,
        );
    }
    found
}

fn problem(what: &str, error: &anyhow::Error) -> Problem {
    let description = format!("{what}: {}", explain(error));
    if is_status(error, 401) || is_status(error, 403) || error.is::<Wrong>() {
        Problem::refusal(description)
    } else {
        Problem::new(description)
    }
}

async fn report_status(client: kube::Client, node: &str) -> anyhow::Result<()> {
    let (parameters, patch) = (PatchParams::default().dry_run(), Patch::Merge(json!({})));
    match bounded(Api::<Node>::all(client).patch_status(node, &parameters, &patch)).await {
        Err(error) if is_status(&error, 404) => Ok(()),
        patched => patched.map(drop),
    }
}

/// Asks whether a user without roles may read Secrets. Every authorizer gets that question.
async fn review_a_stranger(admin: &kube::Client) -> anyhow::Result<Value> {
    let spec = json!({"user": NAME, "resourceAttributes": {"verb": "list", "resource": "secrets"}});
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    Ok(post(admin, path, json!({"spec": spec})).await?["status"].take())
}

fn is_refused(review: anyhow::Result<Value>) -> anyhow::Result<()> {
    ensure!(review?["allowed"] != true, Wrong("any user may read all Secrets"));
    Ok(())
}

/// The pod has the Pod Security level `restricted`.
async fn admits_a_harmless_pod(admin: &kube::Client) -> anyhow::Result<()> {
    let context = json!({"runAsNonRoot": true, "allowPrivilegeEscalation": false,
        "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"}});
    let pod = json!({"spec": {"containers": [{"name": NAME, "image": "trireme/hello:1", "securityContext": context}]}});
    let admitted = admit(admin, "default", pod).await?;
    let has_account = admitted.is_none_or(|pod| pod["spec"]["serviceAccountName"].is_string());
    ensure!(has_account, Wrong("they get no service account"));
    Ok(())
}

async fn admits_a_copy(admin: &kube::Client, namespace: &str, name: &str) -> anyhow::Result<()> {
    let Some(pod) = bounded(Api::<Pod>::namespaced(admin.clone(), namespace).get_opt(name)).await? else {
        return Ok(());
    };
    let mut spec = pod.spec.unwrap_or_default();
    (spec.node_name, spec.ephemeral_containers) = (None, None);
    let metadata = json!({"labels": pod.metadata.labels, "annotations": pod.metadata.annotations});
    let copy = admit(admin, namespace, json!({"metadata": metadata, "spec": spec}))
        .await?
        .unwrap_or_default();
    let statuses = pod
        .status
        .and_then(|status| status.container_statuses)
        .unwrap_or_default();
    // The id of an image from a registry begins with its repository.
    let is_loaded = |name: &Value| {
        statuses
            .iter()
            .any(|own| *name == own.name && own.image_id.starts_with("sha256:"))
    };
    for container in copy["spec"]["containers"].as_array().into_iter().flatten() {
        ensure!(
            container["imagePullPolicy"] != "Always" || !is_loaded(&container["name"]),
            Wrong("it would have to pull an image that didn't come from a registry")
        );
    }
    Ok(())
}

/// Returns `None` if the namespace has no room for the pod, or is being deleted. No setting causes that.
async fn admit(admin: &kube::Client, namespace: &str, mut pod: Value) -> anyhow::Result<Option<Value>> {
    pod["metadata"]["generateName"] = format!("{NAME}-").into();
    let is_unrelated = |text: String| text.contains("exceeded quota") || text.contains("is being terminated");
    match post(
        admin,
        &format!("/api/v1/namespaces/{namespace}/pods?dryRun=All"),
        pod,
    )
    .await
    {
        Err(error) if is_unrelated(explain(&error)) => Ok(None),
        admitted => admitted.map(Some),
    }
}

async fn post(client: &kube::Client, path: &str, body: Value) -> anyhow::Result<Value> {
    let request = http::Request::post(path).header(http::header::CONTENT_TYPE, "application/json");
    let response = bounded(client.request_text(request.body(serde_json::to_vec(&body)?)?)).await?;
    Ok(serde_json::from_str(&response)?)
}
