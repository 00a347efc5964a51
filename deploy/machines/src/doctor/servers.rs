//! Checks connectivity to the cluster's other machines: open ports, the path MTU, and clock skew
//! against the servers.
//!
//! Requests are anonymous and skip certificate verification, which a wrong clock would break.
//! The server's time is read from the `Date` header, which even an error response has.

use super::finding::{Check, Finding};
use super::network::link_of;
use super::{Subject, system};
use crate::discovery;
use futures::StreamExt as _;
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd as _;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

const REACH: Check = Check("reachability");
const CLOCK: Check = Check("clock");
const MTU: Check = Check("mtu");
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of concurrent connections. A cluster may have thousands of nodes.
const MAX_CONCURRENT_PROBES: usize = 200;
/// Bytes of padding that make the request fill a jumbo frame, so that an MTU problem on the path shows up.
const PADDING: usize = 9000;
/// Certificates are backdated by this much, so a smaller clock skew doesn't invalidate them.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(5);
const SKEW_WARNING_THRESHOLD: SignedDuration = SignedDuration::from_secs(2);

/// The result of probing a server.
struct Contact {
    /// `None` if the server accepted the connection but didn't respond.
    response: Option<Response>,
    link_mtu: Option<u32>,
}

struct Response {
    /// The smallest clock skew that is consistent with the response's `Date` header: positive if this machine
    /// is ahead of the server, negative if it is behind.
    ahead: Option<SignedDuration>,
    path_mtu: Option<u32>,
}

pub async fn examine(subject: &Subject) -> Vec<Finding> {
    let contacts = join_all(subject.servers.iter().map(|server| contact(server)));
    let peers =
        futures::stream::iter(&subject.peers).map(|(_, address)| async { connect(address).await.map(drop) });
    let (contacts, peers) = tokio::join!(
        contacts,
        peers.buffered(MAX_CONCURRENT_PROBES).collect::<Vec<_>>()
    );
    let has_server = contacts.iter().any(Result::is_ok);
    let mut findings = Vec::new();
    for (server, contact) in subject.servers.iter().zip(contacts) {
        match contact {
            Ok(contact) => findings.extend(check_server(server, &contact)),
            Err(error) => findings.push(unreachable("API server", server, &error, !has_server)),
        }
    }
    let failed = subject
        .peers
        .iter()
        .zip(&peers)
        .filter_map(|(peer, result)| Some((peer, result.as_ref().err()?)));
    findings.extend(failed.map(|((what, address), error)| unreachable(what, address, error, false)));
    match peers.iter().filter(|result| result.is_ok()).count() {
        0 => {}
        count => findings.push(REACH.ok(format!("open ports of store members and nodes: {count}"))),
    }
    findings
}

async fn connect(address: &str) -> io::Result<TcpStream> {
    timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await?
}

async fn contact(server: &str) -> io::Result<Contact> {
    let stream = connect(server).await?;
    let link_mtu = link_of(stream.local_addr()?.ip()).map(|link| link.mtu);
    let response = timeout(PROBE_TIMEOUT, send_probe(server, stream)).await;
    Ok(Contact {
        response: response.ok().and_then(Result::ok),
        link_mtu,
    })
}

async fn send_probe(server: &str, stream: TcpStream) -> anyhow::Result<Response> {
    let socket = stream.as_fd().try_clone_to_owned()?;
    let stream = discovery::handshake(server, stream).await?;
    let url = http_client::Url::parse(&format!("https://{server}/livez/ping"))?;
    let mut headers = http::HeaderMap::new();
    headers.insert("padding", "0".repeat(PADDING).parse::<http::HeaderValue>()?);
    let sent = Timestamp::now();
    let response = http_client::get_over(Box::new(stream), &url, headers).await?;
    let parser = jiff::fmt::rfc2822::DateTimeParser::new();
    let date = response.headers().get(http::header::DATE);
    let date = date.and_then(|date| parser.parse_timestamp(date.as_bytes()).ok());
    Ok(Response {
        ahead: date.map(|date| ahead(sent, Timestamp::now(), date)),
        path_mtu: rustix::net::sockopt::ip_mtu(&socket).ok(),
    })
}

/// Returns the smallest possible clock skew. The server read its clock between `sent` and `received`, and
/// truncated `date` to whole seconds.
fn ahead(sent: Timestamp, received: Timestamp, date: Timestamp) -> SignedDuration {
    -support::clock_offset(date, sent - SignedDuration::from_secs(1), received)
}

fn check_server(server: &str, contact: &Contact) -> Vec<Finding> {
    let Some(response) = &contact.response else {
        return vec![
            REACH.warning(
                format!("{server} accepts connections, but doesn't respond to a large request"),
                "check that it is an API server; if so, large packets may be lost on the way: lower the link's MTU with \
                 `ip link set LINK mtu 1400`, or let ICMP pass",
            ),
            CLOCK.unknown(format!("{server} doesn't tell its time")),
        ];
    };
    vec![
        REACH.ok(format!("API server {server}")),
        clock(server, response.ahead),
        mtu(server, contact.link_mtu, response.path_mtu),
    ]
}

fn clock(server: &str, ahead: Option<SignedDuration>) -> Finding {
    let Some(ahead) = ahead else {
        return CLOCK.unknown(format!("{server} doesn't tell its time"));
    };
    let side = if ahead.is_negative() { "behind" } else { "ahead of" };
    let message = format!(
        "this machine's clock is {} s {side} that of {server}",
        ahead.abs().as_secs()
    );
    let repair = format!("on the machine whose time is wrong, {}", system::SET_CLOCK);
    match ahead.abs() {
        difference if difference >= MAX_CLOCK_SKEW => {
            CLOCK.error(format!("{message}, so new certificates are refused"), repair)
        }
        difference if difference >= SKEW_WARNING_THRESHOLD => CLOCK.warning(message, repair),
        _ => CLOCK.ok(format!("it agrees with that of {server}")),
    }
}

fn mtu(server: &str, link: Option<u32>, path: Option<u32>) -> Finding {
    match link.zip(path) {
        None => MTU.unknown(format!("that of the path to {server} can't be read")),
        Some((link, path)) if path < link => MTU.warning(
            format!("the path to {server} takes {path} bytes, but the link and so the pods use up to {link}"),
            format!("ip link set LINK mtu {path}, and the same in the machine's network configuration"),
        ),
        Some((link, _)) => MTU.ok(format!("{link} bytes to {server}")),
    }
}

fn unreachable(what: &str, address: &str, error: &io::Error, is_fatal: bool) -> Finding {
    let port = address.rsplit(':').next().unwrap_or_default();
    let repair = match error.kind() {
        ErrorKind::ConnectionRefused => {
            "start it; `trireme doctor` on that machine shows what is wrong there".to_owned()
        }
        ErrorKind::TimedOut | ErrorKind::HostUnreachable => {
            format!("switch that machine on, or open {port}/tcp in its firewall and in those on the way")
        }
        _ => "check the name, and this machine's routes".to_owned(),
    };
    let message = format!("{what} {address}: {error}");
    if is_fatal {
        REACH.error(message, repair)
    } else {
        REACH.warning(message, repair)
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict::{Error, Ok, Unknown, Warning};
    use super::{ahead, clock, mtu};
    use jiff::Timestamp;

    #[test]
    fn a_slow_response_is_not_taken_for_a_wrong_clock() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let judged = |sent, received, date| clock("m1", Some(ahead(at(sent), at(received), at(date))));
        for (finding, verdict) in [
            (judged(1000, 1010, 1005), Ok),
            (judged(1002, 1002, 1000), Ok),
            (judged(1010, 1011, 1000), Warning),
            (judged(1000, 1001, 1300), Warning),
            (judged(1000, 1001, 1301), Error),
            (clock("m1", None), Unknown),
            (mtu("m1", Some(1500), Some(1500)), Ok),
            (mtu("m1", Some(1500), Some(1400)), Warning),
            (mtu("m1", None, Some(1400)), Unknown),
        ] {
            assert_eq!(finding.verdict, verdict, "{finding}");
        }
        assert!(judged(1000, 1001, 1400).message.contains("399 s behind"));
    }
}
