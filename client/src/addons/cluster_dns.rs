//! Finds the address and the domain that an add-on's DNS server must have.

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{Node, Service};
use kube::core::Request;
use kube::{Api, ResourceExt as _};
use kuberules::status::is_node_ready;
use serde_json::Value;
use std::net::Ipv4Addr;
use trireme_host::requests as api;

/// The API has the first address of the Service range, and DNS the tenth.
const AFTER_API: u32 = 9;

pub struct ClusterDns {
    pub address: Ipv4Addr,
    pub domain: String,
}

impl ClusterDns {
    /// No object has the domain, so one of the `nodes` is asked.
    /// It needn't be ready: its network plugin may be missing.
    pub async fn find(client: &kube::Client, nodes: &[Node]) -> anyhow::Result<Self> {
        let services = Api::<Service>::namespaced(client.clone(), "default");
        let spec = api::with_retries(|| services.get("kubernetes")).await?.spec;
        let first = spec.and_then(|spec| spec.cluster_ip?.parse::<Ipv4Addr>().ok());
        let first = first.context("the Service default/kubernetes has no IPv4 address")?;
        let node = nodes.iter().max_by_key(|node| is_node_ready(node));
        let node = node.context("the cluster has no node")?.name_any();
        let request = Request::new("/api/v1/nodes").get_subresource("proxy/configz", &node)?;
        let settings: Value = api::with_retries(|| client.request(request.clone())).await?;
        let domain = settings["kubeletconfig"]["clusterDomain"].as_str();
        // The domain becomes part of the server's configuration.
        let domain = domain.filter(|domain| {
            domain
                .trim_end_matches('.')
                .split('.')
                .all(kuberules::names::is_dns1123_label)
        });
        Ok(Self {
            address: Ipv4Addr::from_bits(first.to_bits().saturating_add(AFTER_API)),
            domain: domain
                .with_context(|| format!("node `{node}` reports no valid cluster domain"))?
                .to_owned(),
        })
    }
}
