//! Reconciles the host settings that pods need besides rules and routes: IP forwarding, the DNS address and
//! firewall exceptions. Other programs may change any of them.

use kubeclient::EventKind;
use nodeagent_core::{AllowedTraffic, Family, Watched};
use nodeagent_server_host::host::network::port_mappings::HostPortRules;
use nodeagent_server_host::host::network::{addresses, firewall, sysctls};
use nodeagent_server_host::tasks;
use nodeagent_server_network::cluster_dns::own_addresses;
use nodeagent_server_network::network_rules;
use nodeagent_server_network::nftables::{Nft, RulesetSink as _};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::rule_states::Rules;
use nodeagent_server_runtime::switches::Part;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the cheap checks run.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often all checks run, even if the kernel has reported no change.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The delay after a firewall change, because firewalls are reloaded in many steps.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// How long checks may fail before the node becomes unready.
/// A single failure may just be a race with a firewall reload.
const FAILURE_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Reconciles the machine's network settings until dropped. The node isn't ready before the first check.
pub(crate) fn reconcile_machine_network(context: Arc<Context>, nft: Nft) -> impl Future<Output = ()> {
    network_rules::set_pending(&context, Rules::Forwarding);
    tasks::supervise("network upkeep", move || {
        reconcile(Arc::clone(&context), nft.clone())
    })
}

async fn reconcile(context: Arc<Context>, nft: Nft) {
    let config = &context.config;
    let mut allowed_traffic = AllowedTraffic {
        pods: match config.network_plugin {
            Some(_) => Vec::new(),
            None => config.pod_ranges(),
        },
        dns: Vec::new(),
    };
    let mut host_ports = HostPortRules::new(&config.node_name, config.cni_bin_dir());
    let mut thorough_at: Option<Instant> = None;
    let mut good_at: Option<Instant> = None;
    loop {
        let serves_dns = context.switches.runs(Part::Dns);
        let dns = own_addresses(&context);
        if dns != allowed_traffic.dns {
            (allowed_traffic.dns, thorough_at) = (dns, None);
        }
        let is_thorough = thorough_at.is_none_or(|at| at.elapsed() >= FULL_CHECK_INTERVAL);
        match repair(&context, &allowed_traffic, is_thorough).await {
            Ok(mut repaired) => {
                // Only log a failure here, because one pod's broken host port shouldn't make the
                // node unready.
                match repair_host_ports(&mut host_ports, is_thorough).await {
                    Ok(is_changed) => repaired.extend(is_changed.then_some("host ports")),
                    Err(error) => tracing::warn!(%error, "failed to restore the rules of host ports"),
                }
                if good_at.is_some() && !repaired.is_empty() {
                    let message = format!("changed the machine's settings for pods: {}", repaired.join(", "));
                    tracing::info!("{message}");
                    context.node_event(EventKind::Normal, "NetworkRepaired", message);
                }
                network_rules::report(&context, Rules::Forwarding, &io::Result::Ok(()));
                good_at = Some(Instant::now());
                thorough_at = if is_thorough { good_at } else { thorough_at };
            }
            Err(error) => {
                thorough_at = None;
                if good_at.is_none_or(|at| at.elapsed() >= FAILURE_GRACE_PERIOD) {
                    network_rules::report(&context, Rules::Forwarding, &Err(error));
                }
            }
        }
        tokio::select! {
            biased;
            _ = nft.interference(Watched::Firewall) => {
                thorough_at = None;
                sleep(DEBOUNCE).await;
            }
            _ = context.switches.changed(Part::Dns, serves_dns) => {}
            () = sleep(INTERVAL) => {}
        }
    }
}

async fn repair_host_ports(rules: &mut HostPortRules, is_thorough: bool) -> io::Result<bool> {
    rules.remove_stale().await?;
    Ok(is_thorough && rules.restore().await?)
}

/// Restores the machine's network settings, and returns the names of those that had to be changed.
async fn repair(
    context: &Context,
    allowed_traffic: &AllowedTraffic,
    is_thorough: bool,
) -> io::Result<Vec<&'static str>> {
    let config = &context.config;
    let families = config.families();
    let mut repaired = sysctls::enable_forwarding(&families)?;
    if config.network_plugin.is_some() {
        repaired.extend(sysctls::keep_filtering_bridges(&families)?);
    } else if families.contains(&Family::V6) {
        sysctls::skip_duplicate_address_detection()?;
    }
    // Only the thorough check logs a failure, which would otherwise be logged every second.
    if let Err(error) = sysctls::track_half_closed_connections()
        && is_thorough
    {
        tracing::warn!(%error, "failed to extend the tracking of half-closed connections");
    }
    if is_thorough && let Err(error) = sysctls::track_enough_connections() {
        log_limit::warn!(%error, "failed to raise the limit of tracked connections");
    }
    let is_lost = allowed_traffic.dns.iter().copied().any(addresses::is_lost);
    if (is_thorough || is_lost) && addresses::claim(&allowed_traffic.dns).await? {
        repaired.push("the address of cluster DNS");
    }
    if firewall::open_legacy(allowed_traffic).await? {
        repaired.push("iptables");
    }
    if is_thorough {
        repaired.extend(firewall::open_nftables(allowed_traffic).await?);
    }
    Ok(repaired)
}
