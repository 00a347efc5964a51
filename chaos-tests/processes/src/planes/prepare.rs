//! Objects that a new cluster needs before its users start: accounts, and a namespace for beats.

use super::NAMESPACE;
use anyhow::Context as _;
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use kube::Client;
use kube::api::{Api, PostParams};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The startup timeout. It allows for a first start on a slow, busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
const CALL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// Waits until the cluster has accepted all objects and its controllers work.
///
/// # Errors
/// When this takes too long.
pub async fn prepare(client: &Client) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let prepared = timeout(CALL, all(client)).await.context("no answer").flatten();
        let Err(error) = prepared else { return Ok(()) };
        if began.elapsed() > PATIENCE {
            return Err(error.context("the control plane doesn't start"));
        }
        sleep(PAUSE).await;
    }
}

async fn all(client: &Client) -> anyhow::Result<()> {
    create::<Namespace>(Api::all(client.clone()), json!({"metadata": {"name": NAMESPACE}})).await?;
    // Pods are only accepted when their service account exists, which the controllers create.
    for namespace in ["default", NAMESPACE] {
        let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
        accounts.get("default").await?;
    }
    Ok(())
}

async fn create<K>(api: Api<K>, object: Value) -> anyhow::Result<()>
where
    K: Clone + std::fmt::Debug + serde::Serialize + serde::de::DeserializeOwned,
{
    match api
        .create(&PostParams::default(), &serde_json::from_value(object)?)
        .await
    {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        created => Ok(created.map(drop)?),
    }
}
