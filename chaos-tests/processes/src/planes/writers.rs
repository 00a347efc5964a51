//! Users who write unique values and remember which ones were acknowledged, and at which version.

use super::Shared;
use chaos_store::history::now;
use chaos_store::stage::RunState;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::json;
use std::time::Duration;
use support::Random;
use tokio::time::{sleep, timeout};

/// The timeout of a write, after which its outcome is unknown. The next write goes to another server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const FIELD: &str = "value";

/// An acknowledged write.
#[derive(Debug, Clone)]
pub struct Written {
    pub writer: usize,
    pub called: Duration,
    pub returned: Duration,
    pub value: String,
    /// The version in the response.
    pub version: i64,
}

/// The ConfigMap of a writer.
pub fn map_of(writer: usize) -> String {
    format!("written-{writer}")
}

/// The path of the value in the ConfigMap.
pub const POINTER: &str = "/data/value";

/// Writes until the faults are over.
pub async fn write(
    writer: usize,
    client: Client,
    random: Random,
    run_state: RunState,
    records: Shared<Vec<Written>>,
) {
    let maps: Api<ConfigMap> = Api::default_namespaced(client);
    let mut number = 0;
    while run_state.working() {
        number += 1;
        let value = format!("{number} of writer {writer}");
        let called = now();
        if let Ok(Ok(map)) = timeout(REQUEST_TIMEOUT, put(&maps, writer, &value)).await {
            let version = map.metadata.resource_version.unwrap_or_default();
            records.lock().push(Written {
                writer,
                called,
                returned: now(),
                value,
                version: version.parse().unwrap_or(0),
            });
        }
        sleep(Duration::from_millis(random.below(10..90))).await;
    }
}

async fn put(maps: &Api<ConfigMap>, writer: usize, value: &str) -> kube::Result<ConfigMap> {
    let name = map_of(writer);
    let data = json!({FIELD: value});
    let patch = Patch::Merge(json!({"data": data}));
    match maps.patch(&name, &PatchParams::default(), &patch).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            let map = ConfigMap {
                metadata: kube::api::ObjectMeta {
                    name: Some(name),
                    ..kube::api::ObjectMeta::default()
                },
                data: Some([(FIELD.to_owned(), value.to_owned())].into()),
                ..ConfigMap::default()
            };
            maps.create(&PostParams::default(), &map).await
        }
        patched => patched,
    }
}
