//! Decides which server ships to the bucket.
//!
//! Two at once only waste uploads. So unlike a leader, the holder goes on while it can't renew, and a long
//! upload survives an election of the store.

use crate::progress::leases;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Api, PostParams};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use trireme_host::requests;

const NAME: &str = "trireme-backups";
/// Renewals also keep the watch of the store from being silent.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
pub const DURATION: Duration = Duration::from_secs(7);

struct Candidate<'a> {
    leases: Api<Lease>,
    name: &'a str,
    seen: Option<LeaseSpec>,
    since: Instant,
}

/// Waits for this server's turn, and runs `work` until it ends or another server takes over.
pub async fn hold(
    client: &kube::Client,
    name: &str,
    work: BoxFuture<'_, anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let mut candidate = Candidate {
        leases: leases(client),
        name,
        seen: None,
        since: Instant::now(),
    };
    while !matches!(candidate.claim().await, Ok(true)) {
        sleep(RENEW_INTERVAL).await;
    }
    let renewing = async {
        while !matches!(candidate.claim().await, Ok(false)) {
            sleep(RENEW_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = work => ended,
        () = renewing => Ok(()),
    }
}

impl Candidate<'_> {
    /// Takes or renews the Lease. Returns false if another server holds it.
    async fn claim(&mut self) -> anyhow::Result<bool> {
        let mut lease = requests::bounded(self.leases.get_opt(NAME))
            .await?
            .unwrap_or_default();
        if lease.spec != self.seen {
            (self.seen, self.since) = (lease.spec.clone(), Instant::now());
        }
        let holder = self
            .seen
            .as_ref()
            .and_then(|spec| spec.holder_identity.as_deref());
        if holder.is_some_and(|holder| holder != self.name) && self.since.elapsed() < DURATION {
            return Ok(false);
        }
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.name.to_owned()),
            renew_time: Some(MicroTime(Timestamp::now())),
            ..LeaseSpec::default()
        });
        let options = PostParams::default();
        match lease.metadata.name.replace(NAME.to_owned()) {
            Some(_) => requests::bounded(self.leases.replace(NAME, &options, &lease)).await?,
            None => requests::bounded(self.leases.create(&options, &lease)).await?,
        };
        Ok(true)
    }
}
