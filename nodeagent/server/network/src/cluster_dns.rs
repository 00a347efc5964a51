//! Runs the cluster's DNS server in the agent. This module assigns the server's addresses to the node, and
//! watches the ConfigMap with its settings: upstream name servers, hosts and aliases.
//!
//! While the part `dns` is off, the node has neither the addresses nor the sockets.

use crate::dns_server::{DnsServer, DnsServerConfig, Settings};
use crate::network_rules;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Resource as _;
use kube::api::Api;
use kube::runtime::watcher;
use kubeclient::{EventKind, Informer, Store};
use kuberules::built_in::{DNS_NAME, NAMESPACE, Part};
use kuberules::dns_settings::INVALID;
use nodeagent_core::DnsSettings;
use nodeagent_server_host::host::network::addresses;
use nodeagent_server_host::tasks;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::rule_states::Rules;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The pause after a failure, such as a port that another DNS server still has.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Serves cluster DNS while that part is on, until dropped. The node isn't ready while it fails.
pub fn serve(context: Arc<Context>, slices: Store<EndpointSlice>) -> BoxFuture<'static, ()> {
    network_rules::set_pending(&context, Rules::Dns);
    Box::pin(tasks::supervise("DNS server", move || {
        follow_switch(Arc::clone(&context), slices.clone())
    }))
}

/// Returns the addresses at which the node should answer.
/// While the list of disabled parts is unknown, they are those that it has.
pub fn own_addresses(context: &Context) -> Vec<IpAddr> {
    let is_on = context.switches.runs(Part::Dns);
    let all = context.config.own_dns.iter().filter_map(|text| text.parse().ok());
    all.filter(|address| is_on.unwrap_or_else(|| !addresses::is_lost(*address)))
        .collect()
}

async fn follow_switch(context: Arc<Context>, slices: Store<EndpointSlice>) {
    loop {
        let mut is_on = context.switches.runs(Part::Dns);
        let own = own_addresses(&context);
        let switched = async {
            while own_addresses(&context) == own {
                is_on = Some(context.switches.changed(Part::Dns, is_on).await);
            }
        };
        tokio::select! {
            biased;
            () = switched => {}
            failed = serve_at(&context, slices.clone(), &own) => {
                network_rules::report(&context, Rules::Dns, &failed);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Serves at exactly these addresses. Returns only after a failure.
async fn serve_at(context: &Context, slices: Store<EndpointSlice>, own: &[IpAddr]) -> io::Result<()> {
    let report_success = || network_rules::report(context, Rules::Dns, &io::Result::Ok(()));
    addresses::claim(own).await?;
    if own.is_empty() {
        // The node must not become ready before it knows that it needs no server.
        if !context.switches.known(Part::Dns).await || context.config.own_dns.is_empty() {
            report_success();
        }
        return std::future::pending().await;
    }
    let mut machine = context.dns.subscribe();
    let configure = |machine: &DnsSettings| {
        DnsServerConfig::new(
            &context.config.own_dns,
            &machine.cluster_domain,
            &machine.node.servers,
        )
    };
    let config = configure(&machine.borrow_and_update());
    let server = DnsServer::new(config, context.services.clone(), slices, context.env.clone());
    let settings = server.settings();
    let serving = server.listen().await?;
    report_success();
    let watch_machine = async {
        while machine.changed().await.is_ok() {
            settings.set_defaults(configure(&machine.borrow_and_update()).upstreams);
        }
    };
    tokio::join!(serving, watch_machine, watch_config_map(context, &settings));
    Ok(())
}

async fn watch_config_map(context: &Context, settings: &Settings) {
    let maps: Api<ConfigMap> = Api::namespaced(context.client.clone(), NAMESPACE);
    let selection = watcher::Config::default().fields(&format!("metadata.name={DNS_NAME}"));
    let informer = Informer::new(maps, selection, &context.env);
    let mut changes = informer.subscribe();
    loop {
        let map = changes.recv().await.new.unwrap_or_default();
        match settings.set(map.data.as_ref().unwrap_or(&BTreeMap::new())) {
            Ok(()) => tracing::info!("using the DNS settings of the ConfigMap {NAMESPACE}/{DNS_NAME}"),
            Err(error) => {
                tracing::warn!(%error, "failed to apply all of the ConfigMap {NAMESPACE}/{DNS_NAME}");
                let object = map.object_ref(&());
                let kind = EventKind::Warning;
                context.recorder.event(object, kind, INVALID, error.to_string());
            }
        }
    }
}
