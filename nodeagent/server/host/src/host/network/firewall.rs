//! Opens the machine's firewall for pods: iptables with either backend, and firewalld.

use super::tools::{read, run};
use nodeagent_core::{AllowedTraffic, BaseChain, Family, ForwardChain, firewall_changes};
use std::io;

/// The command that edits firewalld's trusted zone. Pod CIDRs are added to that zone, as is usual with k3s
/// and Docker. The change lasts until firewalld is reloaded.
const FIREWALLD: &str = "firewall-cmd --zone=trusted";
/// An exit code of iptables. Wrong arguments, missing permissions and a held lock have other ones.
const OTHER_PROBLEM: i32 = 1;

/// Opens the nftables-based firewalls for pod traffic. Returns the names of those that were changed.
pub async fn open_nftables(allowed_traffic: &AllowedTraffic) -> io::Result<Vec<&'static str>> {
    let chains = base_chains().await?;
    let mut changed = Vec::new();
    for family in Family::ALL {
        if chains.iter().any(|chain| chain.iptables_family() == Some(family))
            && open_iptables(family, "-nft", allowed_traffic).await?
        {
            changed.push("iptables");
        }
    }
    // The chains of iptables are judged too, because it can't edit all that nft has written.
    for chain in chains.iter().filter(|chain| chain.filters_forwarded()) {
        let Some(pods) = allowed_traffic.pods.first() else {
            break;
        };
        if is_of_firewalld(chain).await? {
            for pods in &allowed_traffic.pods {
                changed.extend(
                    open_firewalld(chain, &pods.to_string())
                        .await?
                        .then_some("firewalld"),
                );
            }
        } else if is_closed(chain).await {
            let BaseChain {
                family, table, name, ..
            } = chain;
            return Err(io::Error::other(format!(
                "the nftables chain `{family} {table} {name}` drops all packets of pods; insert the rules \
                 `ip saddr {pods} accept` and `ip daddr {pods} accept` at its start"
            )));
        }
    }
    changed.dedup();
    Ok(changed)
}

async fn list_chain(BaseChain { family, table, .. }: &BaseChain, name: &str) -> io::Result<String> {
    read(&format!("nft --terse list chain {family} {table} {name}")).await
}

async fn is_closed(base: &BaseChain) -> bool {
    let mut chain = ForwardChain::new(&base.name);
    while let Some(name) = chain.missing() {
        // A chain that can't be listed may accept packets.
        let Ok(listing) = list_chain(base, &name).await else {
            return false;
        };
        chain.add(name, listing);
    }
    // A dormant table has no effect, which only the table's own listing shows.
    let table = format!("nft --terse list table {} {}", base.family, base.table);
    chain.is_closed()
        && read(&table)
            .await
            .is_ok_and(|table| !table.contains("flags dormant"))
}

/// Detects firewalld by the jumps to its zones and policies. Asking over D-Bus could reach a firewalld that
/// manages another network namespace.
async fn is_of_firewalld(chain: &BaseChain) -> io::Result<bool> {
    Ok(chain.table == "firewalld"
        && list_chain(chain, &chain.name)
            .await?
            .contains("jump filter_FORWARD_"))
}

/// Puts a pod CIDR into the trusted zone, unless it is in a zone. Returns whether it has done so.
async fn open_firewalld(BaseChain { family, table, .. }: &BaseChain, pods: &str) -> io::Result<bool> {
    // The query fails if the CIDR is in no zone, or if firewalld doesn't run.
    let zone = run(&format!("firewall-cmd --get-zone-of-source={pods}"), "").await;
    if zone.is_ok_and(|zone| zone.success) {
        return Ok(false);
    }
    let Err(error) = read(&format!("{FIREWALLD} --add-source={pods}")).await else {
        return Ok(true);
    };
    // A firewalld that has stopped can leave its rules behind, with those for pods.
    if read(&format!("nft --terse list table {family} {table}"))
        .await?
        .contains(pods)
    {
        return Ok(false);
    }
    Err(io::Error::other(format!(
        "the nftables table `{family} {table}` has no rule for pods, and firewalld doesn't add one; start \
         firewalld, or delete the table if it is left over: {error}"
    )))
}

/// Allows pod traffic in the legacy iptables backend, for which the kernel sends no change notifications.
/// Returns whether any rule was changed.
pub async fn open_legacy(allowed_traffic: &AllowedTraffic) -> io::Result<bool> {
    let mut changed = false;
    for (family, name) in [(Family::V4, "ip"), (Family::V6, "ip6")] {
        // Check `/proc` first, because running iptables would create the table.
        let tables = std::fs::read_to_string(format!("/proc/thread-self/net/{name}_tables_names"));
        if tables.is_ok_and(|tables| tables.lines().any(|table| table == "filter")) {
            changed |= open_iptables(family, "-legacy", allowed_traffic).await?;
        }
    }
    Ok(changed)
}

/// Removes all firewall rules that the agent has added.
pub(super) async fn close(allowed_traffic: &AllowedTraffic) -> io::Result<()> {
    open_nftables(&AllowedTraffic::default()).await?;
    open_legacy(&AllowedTraffic::default()).await?;
    if base_chains()
        .await?
        .iter()
        .any(|chain| chain.table == "firewalld")
    {
        for pods in &allowed_traffic.pods {
            // Failure is ignored, because the CIDR may be in another zone, or firewalld may be gone.
            let _outcome = run(&format!("{FIREWALLD} --remove-source={pods}"), "").await;
        }
    }
    Ok(())
}

async fn base_chains() -> io::Result<Vec<BaseChain>> {
    Ok(BaseChain::list(&read("nft --json --terse list chains").await?)?)
}

async fn open_iptables(family: Family, backend: &str, allowed_traffic: &AllowedTraffic) -> io::Result<bool> {
    let plain = match family {
        Family::V4 => "iptables",
        Family::V6 => "ip6tables",
    };
    // If only one iptables backend is installed, its program may have no `-legacy` or `-nft` suffix.
    for program in [format!("{plain}{backend}"), plain.to_owned()] {
        let listing = match run(&format!("{program} --wait 5 --list-rules"), "").await {
            // The table was written with nft, and iptables doesn't understand it.
            Ok(outcome) if backend == "-nft" && outcome.code == Some(OTHER_PROBLEM) => return Ok(false),
            Ok(outcome) => outcome.checked()?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let Some(changes) = firewall_changes(&listing, family, allowed_traffic) else {
            return Ok(false);
        };
        let restore = format!("{program}-restore --wait 5 --noflush");
        return run(&restore, &changes).await?.checked().map(|_| true);
    }
    Ok(false)
}
