//! The agent's side of its connection to a DNS server: sends the updates, and publishes the reports.

use crate::dns_server::DNS_PORT;
use crate::dns_server::feed::Sources;
use crate::dns_server::protocol::{ApiAccess, HEARTBEAT, Outcome, Receiver, Report, Start, Update, send};
use crate::network_rules;
use nodeagent_server_host::metrics::METRICS;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::rule_states::Rules;
use std::io;
use std::net::SocketAddr;
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const START_HEARTBEATS: u32 = 60;
/// A server that misses this many gets a successor. If it is only slow, that loses no query.
const MISSED_HEARTBEATS: u32 = 4;

/// Runs until the server ends or hangs. Cancels `starting` as soon as it answers queries.
pub(super) async fn run(
    context: &Context,
    server: UnixStream,
    start: &Start,
    sources: &Sources,
    starting: &CancellationToken,
) -> io::Error {
    let (reports, updates) = server.into_split();
    let Err(error) = tokio::select! {
        biased;
        ended = receive_reports(context, Receiver::new(reports), starting) => ended,
        ended = send_updates(context, updates, start, sources) => ended,
    };
    error
}

async fn send_updates(
    context: &Context,
    mut server: OwnedWriteHalf,
    start: &Start,
    sources: &Sources,
) -> io::Result<!> {
    send(&mut server, &[start]).await?;
    let mut feed = sources.feed();
    let mut machine = context.dns.subscribe();
    machine.mark_changed();
    let mut sent_access = None;
    loop {
        let mut updates: Vec<_> = feed.take().into_iter().map(Update::Cluster).collect();
        if machine.has_changed().unwrap_or(false) {
            let address = |text: &String| Some(SocketAddr::new(text.parse().ok()?, DNS_PORT));
            let servers = machine
                .borrow_and_update()
                .node
                .servers
                .iter()
                .filter_map(address)
                .collect();
            updates.push(Update::NameServers(servers));
        }
        let access = ApiAccess::from(context.connections.config());
        if sent_access.as_ref() != Some(&access) {
            sent_access = Some(access.clone());
            updates.push(Update::Api(access));
        }
        updates.push(Update::Heartbeat);
        send(&mut server, &updates).await?;
        let _idle = timeout(HEARTBEAT, feed.ready()).await;
    }
}

async fn receive_reports(
    context: &Context,
    mut server: Receiver,
    starting: &CancellationToken,
) -> io::Result<!> {
    let mut report = server.next_within(START_HEARTBEATS).await?;
    starting.cancel();
    network_rules::report(context, Rules::Dns, &io::Result::Ok(()));
    loop {
        publish(context, report);
        report = server.next_within(MISSED_HEARTBEATS).await?;
    }
}

fn publish(context: &Context, report: Report) {
    for (outcome, queries) in report.queries {
        let label = format!("{outcome:?}").to_lowercase();
        METRICS
            .dns_queries
            .with_label_values(&[label.as_str()])
            .inc_by(queries);
        let reason = match outcome {
            Outcome::Local | Outcome::Cached | Outcome::Forwarded => continue,
            Outcome::Failed => "the name servers gave no answer",
            Outcome::Refused => "too many queries wait for the name servers",
            Outcome::Unsynced => "no API server has listed the Services yet",
        };
        log_limit::warn!(queries, reason, "failed to answer DNS queries");
    }
    for (server, (attempts, error)) in report.failures {
        let server = server.to_string();
        METRICS
            .dns_upstream_failures
            .with_label_values(&[server.as_str()])
            .inc_by(attempts);
        log_limit::warn!(%server, attempts, %error, "failed to query a name server");
    }
    context.network_health.set_name_servers(report.problem);
}
