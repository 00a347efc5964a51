//! Lists a namespace's pods from the API server. Concurrent callers share one request.

use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client};
use kubeclient::RequestError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use support::SharedCall;

type Listed = Result<Vec<Arc<Pod>>, Arc<RequestError>>;

#[derive(Default)]
pub struct LivePods {
    namespaces: Mutex<BTreeMap<String, Arc<SharedCall<Listed>>>>,
}

impl LivePods {
    /// Returns the namespace's pods from a list request that started after this call.
    ///
    /// # Errors
    /// Fails if the list request fails.
    pub async fn list(&self, client: &Client, namespace: &str) -> Listed {
        let shared = {
            let mut all = self.namespaces.lock();
            // Drop the entries that no caller is using, because most namespaces aren't listed again.
            all.retain(|_, shared| Arc::strong_count(shared) > 1);
            Arc::clone(all.entry(namespace.to_owned()).or_default())
        };
        let list = async {
            let api = Api::<Pod>::namespaced(client.clone(), namespace);
            match api.list(&ListParams::default()).await {
                Ok(pods) => Ok(pods.items.into_iter().map(Arc::new).collect()),
                Err(error) => Err(Arc::new(RequestError(error))),
            }
        };
        shared.run(list).await
    }
}
