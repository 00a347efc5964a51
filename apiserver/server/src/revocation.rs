//! Refuses revoked client certificates, and closes the connections that have used them.
//!
//! Invariants:
//! - The list is one value in the store. No API request reaches it, so no role can take a revocation back.
//! - While the list is unknown, a certificate gets only what reports on the server's own state.
//! - While the store is unreachable or the value is damaged, the last known list applies.

mod list;

pub use list::{Revocation, RevocationList, Revoked};

use crate::http::{ClientCertificate, Peer, is_health_check};
use crate::store::{StoreClient, StoreError, StoreWatch, WatchMessage};
use apiserver_core::{ApiError, RequestInfo};
use std::sync::Arc;
use std::time::Duration;
use support::{Backoff, Env};
use tokio::sync::watch;

/// How often the list is read without a change, because a watch notices neither a hung member nor a restore.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The most certificates that one connection may use. Only console tokens give it more than one.
const MAX_PER_CONNECTION: usize = 16;
const DAMAGED: &str = "the list of revoked certificates is damaged; `trireme keys unrevoke --all` empties it";
/// What tools read to explain why a server can't reach the store.
const OUTAGE_PATHS: [&str; 7] = [
    "/version",
    "/metrics",
    "/api",
    "/apis",
    "/api/v1",
    "/console/api/store",
    diagnosis_core::PATH,
];

#[derive(Clone, Default, PartialEq)]
enum Known {
    #[default]
    Unread,
    Damaged,
    List(Arc<RevocationList>),
}

/// A server's copy of the list.
#[derive(Default)]
pub(crate) struct Revocations(watch::Sender<Known>);

impl Known {
    fn revokes(&self, certificate: &ClientCertificate) -> bool {
        matches!(self, Self::List(list) if list.revokes(certificate))
    }
}

impl Revocations {
    /// Whether the server can't check certificates because the stored list is damaged.
    pub(crate) fn is_damaged(&self) -> bool {
        matches!(*self.0.borrow(), Known::Damaged)
    }

    /// Whether the request may be served without the list.
    fn can_do_without(&self, info: &RequestInfo) -> bool {
        let reports_outage = if info.is_resource_request {
            info.api_group.is_empty() && info.resource == "componentstatuses"
        } else {
            info.verb == "get" && OUTAGE_PATHS.contains(&info.path.as_str())
        };
        is_health_check(info) || (reports_outage && !self.is_damaged())
    }

    /// Whether a certificate is revoked. `request` is the one that it authenticates, if there is one.
    ///
    /// # Errors
    /// When the list is unknown and can't be read.
    pub(crate) async fn revokes(
        &self,
        store: &StoreClient,
        certificate: &ClientCertificate,
        request: Option<&RequestInfo>,
    ) -> Result<bool, ApiError> {
        if let Known::List(list) = &*self.0.borrow() {
            return Ok(list.revokes(certificate));
        }
        if request.is_some_and(|info| self.can_do_without(info)) {
            return Ok(false);
        }
        match Box::pin(read(store)).await?.0 {
            Known::Damaged => Err(ApiError::service_unavailable(DAMAGED)),
            known => Ok(known.revokes(certificate)),
        }
    }

    /// Closes the connection when the certificate is revoked. That ends its watches, logs and terminals.
    pub(crate) fn guard(&self, peer: &Peer, certificate: ClientCertificate) {
        let mut guarded = peer.certificates.lock();
        if guarded.contains(&certificate) {
            return;
        }
        guarded.push(certificate.clone());
        if guarded.len() >= MAX_PER_CONNECTION {
            peer.retire.cancel();
        }
        let mut known = self.0.subscribe();
        let closed = peer.closed.clone();
        let hang_up = peer.hang_up.clone();
        support::panics::spawn("connection", async move {
            let revoked = async { known.wait_for(|known| known.revokes(&certificate)).await.is_ok() };
            if closed.run_until_cancelled(revoked).await == Some(true) {
                tracing::info!(
                    user = certificate.user,
                    serial = certificate.serial,
                    "closing a connection, because its certificate is revoked"
                );
                closed.cancel();
                hang_up.cancel();
            }
        });
    }

    /// Keeps the copy up to date, until dropped.
    pub(crate) async fn follow(&self, store: &StoreClient, env: &Env) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, env.random.fork());
        loop {
            match self.refresh(store).await {
                Ok(()) => backoff.reset(),
                Err(error) => {
                    tracing::debug!(%error, "failed to follow the list of revoked certificates");
                    tokio::time::sleep(backoff.delay()).await;
                }
            }
        }
    }

    /// Reads the list, and waits until it may have changed.
    async fn refresh(&self, store: &StoreClient) -> Result<(), StoreError> {
        let (new, revision) = read(store).await?;
        if new == Known::Damaged {
            log_limit::error!(
                "failed to read the list of revoked certificates; `trireme keys revoked` says more"
            );
        }
        self.0.send_if_modified(|known| {
            let stays = *known == new || matches!((&*known, &new), (Known::List(_), Known::Damaged));
            if !stays {
                *known = new;
            }
            !stays
        });
        let changed = async {
            let mut watch =
                StoreWatch::open(store, RevocationList::KEY.as_bytes(), &[], revision + 1).await?;
            while !matches!(watch.next(store).await?, WatchMessage::Events { .. }) {}
            Ok(())
        };
        tokio::time::timeout(RESYNC_INTERVAL, changed)
            .await
            .unwrap_or(Ok(()))
    }
}

/// Returns the stored list and the store's revision.
async fn read(store: &StoreClient) -> Result<(Known, i64), StoreError> {
    let (stored, revision) = store.get(RevocationList::KEY).await?;
    let list = stored.map_or_else(
        || Ok(RevocationList::default()),
        |stored| serde_json::from_slice(&stored.value),
    );
    Ok((
        list.map_or(Known::Damaged, |list| Known::List(Arc::new(list))),
        revision,
    ))
}
