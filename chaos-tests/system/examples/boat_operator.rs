//! An operator written with the kube crate. It runs in a pod, reconciles a custom resource and
//! serves its webhooks.
//!
//! A `Boat` has a length: `size: 12m` in `v1alpha1`, `metres: 12` in `v1`. The operator converts between the
//! two versions, sets a default flag and refuses boats without a length. It creates a ConfigMap for each
//! boat. `chaos-tests/system/tests/e2e/operator.rs` installs it.

use anyhow::Context as _;
use bytes::Bytes;
use futures::StreamExt as _;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use kube_runtime::controller::Action;
use kube_runtime::finalizer::{Error as FinalizerError, Event, finalizer};
use kube_runtime::{Controller, watcher};
use kubeclient::{ClientConfig, Credentials};
use serde_json::{Value, json};
use std::fs::read_to_string;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Network as _, TokioNetwork};
use trireme_tls::{Identity, ServerTls};

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const CERTIFICATE: &str = "/certificate";
const MANAGER: &str = "boat-operator";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tokio::try_join!(serve(), reconcile_boats()).map(drop)
}

fn client() -> anyhow::Result<Client> {
    let variable = |name: &str| std::env::var(name).with_context(|| format!("no {name}: not in a pod?"));
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    let config = ClientConfig {
        servers: vec![format!("{host}:{port}")],
        ca_pem: Some(read_to_string(format!("{ACCOUNT}/ca.crt"))?),
        credentials: Credentials::Token(read_to_string(format!("{ACCOUNT}/token"))?),
        user_agent: MANAGER.to_owned(),
    };
    Ok(kubeclient::client(&Env::production(), &config)?)
}

struct Context {
    client: Client,
    boats: ApiResource,
}

async fn reconcile_boats() -> anyhow::Result<()> {
    let client = client()?;
    let boats =
        ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk("sea.example.com", "v1", "Boat"), "boats");
    let context = Arc::new(Context {
        client: client.clone(),
        boats: boats.clone(),
    });
    let all: Api<DynamicObject> = Api::all_with(client.clone(), &boats);
    let logs: Api<ConfigMap> = Api::all(client);
    Controller::new_with(all, watcher::Config::default(), boats)
        .owns(logs, watcher::Config::default())
        .run(
            reconcile,
            |boat, error, _| {
                eprintln!("{}: {error}", boat.name_any());
                Action::requeue(Duration::from_secs(1))
            },
            context,
        )
        .for_each(|_| async {})
        .await;
    Ok(())
}

async fn reconcile(
    boat: Arc<DynamicObject>,
    context: Arc<Context>,
) -> Result<Action, FinalizerError<kube::Error>> {
    let namespace = boat.namespace().unwrap_or_default();
    let boats: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), &namespace, &context.boats);
    finalizer(&boats, "sea.example.com/log", boat, |event| async {
        let Event::Apply(boat) = event else {
            println!("a boat was deleted");
            return Ok(Action::await_change());
        };
        let apply = PatchParams::apply(MANAGER).force();
        let logs: Api<ConfigMap> = Api::namespaced(context.client.clone(), &namespace);
        let log = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": boat.name_any(), "ownerReferences": [boat.controller_owner_ref(&context.boats)]},
            "data": {"metres": boat.data["spec"]["metres"].to_string()}});
        logs.patch(&boat.name_any(), &apply, &Patch::Apply(&log)).await?;
        let status = json!({"apiVersion": "sea.example.com/v1", "kind": "Boat", "status": {"logged": true}});
        boats
            .patch_status(&boat.name_any(), &apply, &Patch::Apply(&status))
            .await?;
        Ok(Action::await_change())
    })
    .await
}

async fn serve() -> anyhow::Result<()> {
    let identity = Identity {
        cert_pem: read_to_string(format!("{CERTIFICATE}/tls.crt"))?,
        key_pem: read_to_string(format!("{CERTIFICATE}/tls.key"))?,
    };
    let tls = ServerTls::new(&identity, None, false)?;
    let listener = TokioNetwork.listen("0.0.0.0:8443").await?;
    println!("serving webhooks");
    loop {
        let (stream, _) = listener.accept().await?;
        let tls = tls.clone();
        tokio::spawn(async move {
            let Ok((stream, _)) = tls.accept(stream).await else {
                return;
            };
            let served = auto::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(stream), hyper::service::service_fn(answer))
                .await;
            if let Err(error) = served {
                eprintln!("a connection ended: {error}");
            }
        });
    }
}

async fn answer(request: Request<Incoming>) -> anyhow::Result<Response<Full<Bytes>>> {
    let path = request.uri().path().to_owned();
    if path == "/healthz" {
        return Ok(Response::new(Full::from("ok")));
    }
    let body = request.into_body().collect().await?.to_bytes();
    let mut review: Value = serde_json::from_slice(&body)?;
    let asked = review["request"].take();
    let mut response = match path.as_str() {
        "/convert" => converted(&asked),
        "/mutate" => flagged(&asked["object"]),
        _ => judged(&asked["object"]),
    };
    response["uid"] = asked["uid"].clone();
    review["response"] = response;
    Ok(Response::new(Full::from(review.to_string())))
}

fn converted(asked: &Value) -> Value {
    let wanted = &asked["desiredAPIVersion"];
    let objects = asked["objects"].as_array().into_iter().flatten().map(|object| {
        let mut boat = object.clone();
        boat["apiVersion"] = wanted.clone();
        let spec = boat["spec"].as_object_mut();
        if let Some(spec) = spec {
            if wanted == "sea.example.com/v1" {
                let size = spec.remove("size").unwrap_or_default();
                let metres = size
                    .as_str()
                    .and_then(|size| size.strip_suffix('m')?.parse::<i64>().ok());
                spec.extend(metres.map(|metres| ("metres".to_owned(), json!(metres))));
            } else if let Some(metres) = spec.remove("metres") {
                spec.insert("size".to_owned(), json!(format!("{metres}m")));
            }
        }
        boat
    });
    json!({"result": {"status": "Success"}, "convertedObjects": objects.collect::<Vec<_>>()})
}

fn flagged(boat: &Value) -> Value {
    use base64::Engine as _;
    if boat["spec"]["flag"].is_string() {
        return json!({"allowed": true});
    }
    let patch = json!([{"op": "add", "path": "/spec/flag", "value": "white"}]).to_string();
    let patch = base64::engine::general_purpose::STANDARD.encode(patch);
    json!({"allowed": true, "patchType": "JSONPatch", "patch": patch})
}

fn judged(boat: &Value) -> Value {
    let metres = boat["spec"]["metres"].as_i64().unwrap_or(0);
    json!({"allowed": metres > 0, "status": {"message": "a boat has a length"}})
}
