//! Asks Trireme's API server, in one request, which resources need no list.
//!
//! The server reads the store for that. The controllers' own caches could lack an object that was just created.

use controllers_runtime::object::ResourceType;
use kube::Client;
use kubeclient::error_message;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The plural names of the resources that have no objects in a namespace, by `apiVersion`.
#[derive(Default, Deserialize)]
pub(super) struct EmptyResources(BTreeMap<String, BTreeSet<String>>);

impl EmptyResources {
    /// Names no resource if the request fails, as it does on other API servers. Then all of them are listed.
    pub async fn read(client: &Client, namespace: &str) -> Self {
        let read = async {
            let request = http::Request::get(format!("/trireme/empty-resources?namespace={namespace}"));
            client
                .request(request.body(Vec::new()).map_err(kube::Error::HttpError)?)
                .await
        };
        read.await.unwrap_or_else(|error: kube::Error| {
            let error = error_message(&error);
            tracing::debug!(
                namespace,
                error,
                "failed to ask for the empty resources; listing all of them"
            );
            Self::default()
        })
    }

    pub fn contains(&self, resource: &ResourceType) -> bool {
        let plurals = self.0.get(&resource.api_version());
        plurals.is_some_and(|plurals| plurals.contains(&resource.plural))
    }
}

#[cfg(test)]
mod tests {
    use super::{Client, EmptyResources, ResourceType};
    use k8s_openapi::api::apps::v1::Deployment;
    use k8s_openapi::api::core::v1::{Pod, Secret};
    use kube::client::Body;

    #[tokio::test]
    async fn only_what_the_server_calls_empty_is_empty() {
        let named = r#"{"v1": ["pods", "deployments"]}"#;
        for (code, body, expected) in [
            (200, named, [true, false, false]),
            (403, named, [false; 3]),
            (200, "<html>", [false; 3]),
        ] {
            let server = tower::service_fn(move |request: http::Request<Body>| {
                assert_eq!(request.uri(), "/trireme/empty-resources?namespace=shop");
                let body = Body::from(body.as_bytes().to_vec());
                std::future::ready(http::Response::builder().status(code).body(body))
            });
            let empty = EmptyResources::read(&Client::new(server, "default"), "shop").await;
            let resources = [
                ResourceType::for_kind::<Pod>(),
                ResourceType::for_kind::<Secret>(),
                ResourceType::for_kind::<Deployment>(),
            ];
            assert_eq!(resources.map(|resource| empty.contains(&resource)), expected);
        }
    }
}
