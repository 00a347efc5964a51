//! Opens the machine's firewall for pods: iptables with either backend, and firewalld.

use super::tools::{read, run};
use nodeagent_core::{AllowedTraffic, BaseChain, Family, accepts_nothing_new, firewall_changes};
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
        if chains.iter().any(|chain| chain.of_iptables() == Some(family))
            && open_iptables(family, "-nft", allowed_traffic).await?
        {
            changed.push("iptables");
        }
    }
    // Detect firewalld by its nftables chains. Asking over D-Bus could reach a firewalld that manages another
    // network namespace.
    if chains.iter().any(BaseChain::is_of_firewalld) {
        for pods in &allowed_traffic.pods {
            // The query fails if the CIDR is in no zone, or while firewalld starts.
            // A CIDR that the administrator has put in a zone is left there.
            let zone = run(&format!("firewall-cmd --get-zone-of-source={pods}"), "").await?;
            if !zone.success {
                read(&format!("{FIREWALLD} --add-source={pods}")).await?;
                changed.push("firewalld");
            }
        }
    }
    let closed = chains.iter().filter(|chain| chain.drops_forwarded());
    for BaseChain {
        family, table, name, ..
    } in closed
    {
        let chain = format!("{family} {table} {name}");
        if let Some(pods) = allowed_traffic.pods.first()
            && accepts_nothing_new(&read(&format!("nft --terse list chain {chain}")).await?)
        {
            return Err(io::Error::other(format!(
                "the nftables chain `{chain}` drops all packets of pods; add the rules `ip saddr {pods} accept` and \
                 `ip daddr {pods} accept` to it"
            )));
        }
    }
    changed.dedup();
    Ok(changed)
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
    if base_chains().await?.iter().any(BaseChain::is_of_firewalld) {
        for pods in &allowed_traffic.pods {
            // Failure is ignored, because the CIDR may be in another zone.
            run(&format!("{FIREWALLD} --remove-source={pods}"), "").await?;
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
