//! Compares a certificate's validity with the clocks of the node and of the servers. Either may be wrong.

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use kube::Client;
use kube::client::Body;
use std::time::Duration;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The validity period of a certificate.
pub(super) struct Validity {
    pub from: Timestamp,
    pub until: Timestamp,
}

impl Validity {
    /// Whether a new certificate would help. If only one clock is before the start, that clock is behind, and a
    /// new certificate would start later still.
    pub fn is_unusable(&self, node_time: Timestamp, server_time: Timestamp) -> bool {
        self.until <= server_time || node_time.max(server_time) < self.from
    }
}

pub(super) fn validity(cert_pem: &str) -> Option<Validity> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(cert_pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let valid = certificate.validity();
    Some(Validity {
        from: Timestamp::from_second(valid.not_before.timestamp()).ok()?,
        until: Timestamp::from_second(valid.not_after.timestamp()).ok()?,
    })
}

/// Returns the time in a server's `Date` header, which a refusal has too.
pub(super) async fn time_of_servers(client: &Client) -> Option<Timestamp> {
    let request = http::Request::get("/version").body(Body::empty()).ok()?;
    let response = timeout(TIMEOUT, client.send(request)).await.ok()?.ok()?;
    let date = response.headers().get(http::header::DATE)?;
    DateTimeParser::new().parse_timestamp(date.as_bytes()).ok()
}
