//! Users who share a counter in a ConfigMap: each one reads it, adds one and replaces it.

use super::User;
use anyhow::Context as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use serde_json::json;
use tokio::time::timeout;

/// The name of the ConfigMap, and of its field.
pub(crate) const COUNTER: &str = "counter";

/// Counts until the faults are over. No write is repeated: without a response, the user reads again.
pub async fn count(user: User) {
    let api: Api<ConfigMap> = Api::default_namespaced(user.client.clone());
    while user.run_state.working() {
        let step = timeout(super::call_limit(), add_one(&api, &user.name))
            .await
            .context("no response")
            .flatten();
        if let Err(error) = step {
            tracing::debug!(user = user.name, ?error, "the write failed");
        }
        user.think(100, 900).await;
    }
}

async fn add_one(api: &Api<ConfigMap>, who: &str) -> anyhow::Result<()> {
    let Some(mut map) = api.get_opt(COUNTER).await? else {
        let map = serde_json::from_value(json!({"metadata": {"name": COUNTER}, "data": {COUNTER: "0"}}))?;
        api.create(&PostParams::default(), &map).await?;
        return Ok(());
    };
    let data = map.data.get_or_insert_default();
    let count: i64 = data.get(COUNTER).context("the counter")?.parse()?;
    data.insert(COUNTER.to_owned(), (count + 1).to_string());
    // Two identical writes would hide a lost update, because the second one would change nothing.
    data.insert("by".to_owned(), who.to_owned());
    api.replace(COUNTER, &PostParams::default(), &map).await?;
    Ok(())
}
