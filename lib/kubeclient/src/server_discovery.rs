//! Discovers the API servers from the addresses that they publish in the cluster.

use crate::informer::Informer;
use crate::servers::Servers;
use k8s_openapi::api::discovery::v1::EndpointSlice;

/// The EndpointSlice `default/kubernetes`, in which API servers publish their addresses.
const NAMESPACE: &str = "default";
const NAME: &str = "kubernetes";

impl Servers {
    /// Keeps the list of API servers in sync with the EndpointSlice `default/kubernetes` until the future is
    /// dropped. Calls `learned` with each new list.
    pub async fn sync_with(&self, slices: &Informer<EndpointSlice>, mut learned: impl FnMut(&[String])) {
        let mut changes = slices.subscribe();
        let mut last = Vec::new();
        loop {
            let change = changes.recv().await;
            let Some(slice) = change.new.as_deref().filter(|slice| is_list(slice)) else {
                continue;
            };
            let servers = addresses(slice);
            if !servers.is_empty() && servers != last {
                tracing::info!(?servers, "updated the list of API servers");
                learned(&servers);
                self.learn(servers.clone());
                last = servers;
            }
        }
    }
}

fn is_list(slice: &EndpointSlice) -> bool {
    slice.metadata.namespace.as_deref() == Some(NAMESPACE) && slice.metadata.name.as_deref() == Some(NAME)
}

/// Returns the slice's `host:port` addresses, sorted so that lists can be compared.
fn addresses(slice: &EndpointSlice) -> Vec<String> {
    let port = slice
        .ports
        .iter()
        .flatten()
        .find_map(|port| port.port)
        .unwrap_or(6443);
    let endpoints = slice.endpoints.iter().flatten();
    let mut servers: Vec<String> = endpoints
        .flat_map(|endpoint| &endpoint.addresses)
        .map(|address| {
            if address.contains(':') {
                format!("[{address}]:{port}")
            } else {
                format!("{address}:{port}")
            }
        })
        .collect();
    servers.sort();
    servers.dedup();
    servers
}

#[cfg(test)]
mod tests {
    use super::addresses;
    use serde_json::json;

    #[test]
    fn servers_are_read_from_the_clusters_own_endpoints() {
        let slice = json!({"addressType": "IPv4", "ports": [{"port": 6443}],
            "endpoints": [{"addresses": ["10.0.0.2"]}, {"addresses": ["10.0.0.1"]}]});
        let slice = serde_json::from_value(slice).expect("a slice");
        assert_eq!(addresses(&slice), ["10.0.0.1:6443", "10.0.0.2:6443"]);
    }
}
