//! Provides cluster DNS on the node: its addresses, the rules that lead to its server, and that server.
//!
//! While the part `dns` is off, the node has none of these.

mod program;
mod session;
mod succession;

use crate::dns_server::DNS_PORT;
use crate::dns_server::feed::{Sources, watch_settings};
use crate::dns_server::protocol::Start;
use crate::network_rules;
use crate::nftables::{Nft, RulesetSink as _};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Resource as _;
use kubeclient::{EventKind, Store};
use kuberules::built_in::{DNS_NAME, NAMESPACE, Part};
use kuberules::dns_settings::{CustomNames, Forwarding, INVALID};
use netlink::Flow;
use nodeagent_core::{DnsRedirect, ProxySettings, dns_rules};
use nodeagent_server_host::host::network::{addresses, tools};
use nodeagent_server_host::tasks;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::rule_states::Rules;
use program::Program;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The pause after a failure, such as a port that another program has.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Serves cluster DNS while that part is on. The server goes on when this is dropped.
/// The node isn't ready while it fails.
pub fn serve(context: Arc<Context>, slices: Store<EndpointSlice>, nft: Nft) -> BoxFuture<'static, ()> {
    network_rules::set_pending(&context, Rules::Dns);
    Box::pin(tasks::supervise("DNS server", move || {
        follow_switch(Arc::clone(&context), slices.clone(), nft.clone())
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

async fn follow_switch(context: Arc<Context>, slices: Store<EndpointSlice>, nft: Nft) {
    let installed = context.config.dns_program.as_ref();
    let mut program = installed.map(|installed| Program::new(installed, &context.config.data_dir));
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
            failed = serve_at(&context, slices.clone(), &nft, &own, program.as_mut()) => {
                network_rules::report(&context, Rules::Dns, &failed);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Serves at exactly these addresses. Returns only after a failure.
async fn serve_at(
    context: &Context,
    slices: Store<EndpointSlice>,
    nft: &Nft,
    own: &[IpAddr],
    program: Option<&mut Program>,
) -> io::Result<()> {
    addresses::claim(own).await?;
    if own.is_empty() {
        // The node must not become ready before it knows that it needs no server.
        if !context.switches.known(Part::Dns).await || context.config.own_dns.is_empty() {
            context.network_health.set_name_servers(None);
            succession::stop_all(context).await?;
            network_rules::report(context, Rules::Dns, &io::Result::Ok(()));
        }
        return std::future::pending().await;
    }
    let start = Start {
        domain: context.config.cluster_domain.clone(),
        addresses: own
            .iter()
            .map(|address| SocketAddr::new(*address, DNS_PORT))
            .collect(),
        handover: context.config.run_dir.join("dns.sock"),
    };
    let settings = watch_settings(&context.client, &context.env);
    let sources = Sources {
        services: context.services.clone(),
        slices,
        settings: settings.store().clone(),
    };
    let sockets = succession::sockets(context, &start, &sources).await?;
    // The service proxy writes the same rules and reports a failure, but only once an API server responds.
    if let Err(error) = redirect(context, nft, start.addresses.clone()).await {
        tracing::warn!(%error, "failed to redirect DNS queries");
    }
    tokio::select! {
        biased;
        failed = succession::keep_running(context, &start, &sockets, &sources, program) => failed,
        never = report_mistakes(context, &sources.settings) => match never {},
    }
}

async fn redirect(context: &Context, nft: &Nft, addresses: Vec<SocketAddr>) -> io::Result<()> {
    let dns_redirect = nft.dns_redirect();
    let mut rules = String::new();
    for family in context.config.families() {
        rules.push_str(&dns_rules(&ProxySettings {
            family,
            served_locally: addresses.iter().map(SocketAddr::ip).collect(),
            dns_redirect,
            ..ProxySettings::default()
        }));
    }
    nft.apply(&rules).await?;
    if dns_redirect == DnsRedirect::Nat {
        // NAT applies only to new flows, and clients such as nginx keep theirs.
        let is_untranslated = move |flow: &Flow| addresses.contains(&flow.reply_source);
        netlink::call(tools::TIMEOUT, move |kernel| {
            kernel.delete_flows(&is_untranslated)
        })
        .await?;
    }
    Ok(())
}

async fn report_mistakes(context: &Context, settings: &Store<ConfigMap>) -> ! {
    let mut changes = settings.subscribe();
    loop {
        let map = changes.recv().await.new.unwrap_or_default();
        let data = map.data.clone().unwrap_or_default();
        let server_problem = Forwarding::default()
            .update(&data)
            .first()
            .map(ToString::to_string);
        let (_, name_problems) = CustomNames::parse(&data, &context.config.cluster_domain);
        match server_problem.or_else(|| name_problems.first().map(ToString::to_string)) {
            None => tracing::info!("using the DNS settings of the ConfigMap {NAMESPACE}/{DNS_NAME}"),
            Some(error) => {
                tracing::warn!(%error, "failed to apply all of the ConfigMap {NAMESPACE}/{DNS_NAME}");
                context
                    .recorder
                    .event(map.object_ref(&()), EventKind::Warning, INVALID, error);
            }
        }
    }
}
