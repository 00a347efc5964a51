//! Writes rules to the kernel's nftables in this process's network namespace.
//! Changes that affect only set and map elements are sent over netlink. All other changes run `nft`.

use super::RulesetSink;
use super::interference::{Interference, Observer};
use super::socket::Netlink;
use async_trait::async_trait;
use ipnet::IpNet;
use netlink::{Flow, Protocol, call};
use nodeagent_core::{
    AffinityTimeouts, ClientMap, DnsRedirect, Family, PodPort, RulesetChange, StaleFlow, Watched,
};
use nodeagent_server_host::host::network::{cni_cache, sysctls, tools};
use nodeagent_server_host::programs::{Version, start_error};
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

/// Each line of an error is truncated to this length, because `nft` quotes the statement, which
/// can be megabytes long.
const MAX_ERROR_LINE: usize = 200;
/// How long an attempt must stay unanswered before it is ended. An answer that is in flight could otherwise
/// establish the connection between the listing and the deletion.
const ANSWER_GRACE: Duration = Duration::from_millis(200);
/// The inode of the initial user namespace: `PROC_USER_INIT_INO` in Linux.
const INITIAL_USER_NAMESPACE: u64 = 0xefff_fffd;

/// The real [`RulesetSink`], which runs `nft`. The kernel applies each transaction atomically.
#[derive(Clone, Default)]
pub struct Nft {
    kernel: Netlink,
    observer: Arc<Observer>,
}

impl Nft {
    /// Whether the kernel has the IPv4 table of this name.
    pub(crate) async fn has_table(&self, name: &str) -> io::Result<bool> {
        self.kernel.has_table(name).await
    }
}

#[async_trait]
impl RulesetSink for Nft {
    async fn apply(&self, transaction: &str) -> io::Result<()> {
        let _pause = self.observer.pause_for(transaction.len());
        let mut child = Command::new("nft")
            .args(["-f", "-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| start_error("nft", &error))?;
        self.observer.note_own_process(child.id());
        let mut input = child.stdin.take().expect("it is piped");
        let write = async move { input.write_all(transaction.as_bytes()).await };
        let ended = timeout(tools::TIMEOUT, async {
            tokio::join!(write, child.wait_with_output())
        });
        let (written, output) = ended
            .await
            .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "nft timed out"))?;
        let output = output.map_err(|error| io::Error::new(error.kind(), format!("nft: {error}")))?;
        if output.status.success() {
            return written.map_err(|error| {
                io::Error::new(error.kind(), format!("nft did not read its input: {error}"))
            });
        }
        let text = String::from_utf8_lossy(&output.stderr);
        // The first lines name the statement; the rest repeats the input.
        let lines = text
            .lines()
            .take(2)
            .map(|line| format!("; {line:.MAX_ERROR_LINE$}"));
        let status = output.status;
        let lines: String = lines.into_iter().collect();
        Err(io::Error::other(format!("nft failed with {status}{lines}")))
    }

    async fn change(&self, change: RulesetChange) -> io::Result<()> {
        match change.messages {
            Some(messages) => {
                let _pause = self.observer.pause_for(change.text.len());
                self.kernel.send(messages, Arc::clone(&self.observer)).await
            }
            None => self.apply(&change.text).await,
        }
    }

    async fn interference(&self, watched: Watched) -> Interference {
        self.observer.next(watched).await
    }

    async fn pod_port(&self, sandbox_id: &str) -> io::Result<Option<PodPort>> {
        cni_cache::port_of_sandbox(sandbox_id).await.map(Some)
    }

    fn dns_redirect(&self) -> DnsRedirect {
        match std::fs::metadata("/proc/self/ns/user") {
            Ok(namespace) if namespace.ino() != INITIAL_USER_NAMESPACE => DnsRedirect::Nat,
            _ => DnsRedirect::Stateless,
        }
    }

    fn filter_bridges(&self, families: &[Family]) -> io::Result<()> {
        let filtered = families.iter().copied().try_for_each(sysctls::filter_bridges);
        filtered.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("{error}; it needs the kernel module br_netfilter"),
            )
        })
    }

    async fn end_flows_of(&self, address: IpAddr) -> io::Result<()> {
        let is_its = move |flow: &Flow| flow.source.ip() == address || flow.reply_source.ip() == address;
        call(tools::TIMEOUT, move |kernel| kernel.delete_flows(&is_its)).await
    }

    async fn end_attempts(&self, ranges: Vec<IpNet>) -> io::Result<()> {
        let is_wanted = move |flow: &Flow| is_attempt(flow, &ranges);
        let listing = call(tools::TIMEOUT, move |kernel| kernel.flows(&is_wanted)).await?;
        if listing.is_empty() {
            return Ok(());
        }
        sleep(ANSWER_GRACE).await;
        // An entry that has been answered meanwhile no longer equals the listed one.
        let attempts: BTreeSet<_> = listing.into_iter().collect();
        let still_waits = move |flow: &Flow| attempts.contains(flow);
        call(tools::TIMEOUT, move |kernel| kernel.delete_flows(&still_waits)).await
    }

    async fn clients(&self, map: &ClientMap) -> io::Result<String> {
        tools::read(&format!("nft {}", map.query())).await
    }

    async fn affinity_timeouts(&self) -> io::Result<AffinityTimeouts> {
        Ok(timeouts_for(&tools::read("nft --version").await?))
    }

    async fn udp_flows(&self, family: Family) -> io::Result<Vec<Flow>> {
        let is_wanted = move |flow: &Flow| flow.protocol == Protocol::UDP && family.has(flow.source.ip());
        call(tools::TIMEOUT, move |kernel| kernel.flows(&is_wanted)).await
    }

    async fn end_stale_flows(&self, stale: BTreeSet<StaleFlow>) -> io::Result<()> {
        let is_stale =
            move |flow: &Flow| StaleFlow::from_flow(flow).is_some_and(|flow| stale.contains(&flow));
        call(tools::TIMEOUT, move |kernel| kernel.delete_flows(&is_stale)).await
    }
}

/// Takes the output of `nft --version`. Timeouts in maps work with every version.
fn timeouts_for(version: &str) -> AffinityTimeouts {
    match Version::find(version) {
        Some(version) if version >= Version(1, 0, 6) => AffinityTimeouts::InRules,
        _ => AffinityTimeouts::InMaps,
    }
}

fn is_attempt(flow: &Flow, ranges: &[IpNet]) -> bool {
    matches!(flow.protocol, Protocol::TCP | Protocol::SCTP)
        && !flow.is_answered
        && flow.destination != flow.reply_source
        && ranges.iter().any(|range| range.contains(&flow.reply_source.ip()))
}

#[cfg(test)]
mod tests {
    use super::AffinityTimeouts::{InMaps, InRules};
    use super::{Flow, Protocol, is_attempt, timeouts_for};

    #[test]
    fn an_old_or_unknown_nft_gets_a_map_for_each_timeout() {
        let versions = [
            "nftables v1.0.2 (Lester Gooch)",
            "nftables",
            "nftables v1.0.6 (Lester Gooch #5)",
            "nftables v1.1.3",
        ];
        assert_eq!(versions.map(timeouts_for), [InMaps, InMaps, InRules, InRules]);
    }

    #[test]
    fn only_an_unanswered_connection_to_an_avoided_endpoint_is_ended() {
        let attempt = Flow {
            protocol: Protocol::TCP,
            source: ([10, 244, 0, 2], 40000).into(),
            destination: ([10, 96, 0, 5], 80).into(),
            reply_source: ([10, 244, 1, 2], 80).into(),
            is_answered: false,
        };
        let mut flows = [attempt; 6];
        flows[1].is_answered = true;
        flows[2].protocol = Protocol::UDP;
        flows[3].destination = attempt.reply_source;
        flows[4].reply_source = ([10, 244, 2, 2], 80).into();
        flows[5].protocol = Protocol::SCTP;
        let ended = flows.map(|flow| is_attempt(&flow, &["10.244.1.0/24".parse().unwrap()]));
        assert_eq!(ended, [true, false, false, false, false, true]);
    }
}
