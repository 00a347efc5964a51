//! Leases that delete Events when they expire.
//!
//! Many Events share one lease. It is granted for a minute longer than their TTL, and is reused for a minute
//! or a thousand keys (upstream: storage/etcd3/lease_manager.go).

use super::{StoreClient, StoreError};
use parking_lot::Mutex;
use std::time::Duration;
use support::SharedCall;
use tokio::time::Instant;

/// How long Events are kept: upstream's default for `--event-ttl`.
const EVENT_TTL: Duration = Duration::from_secs(3600);
const REUSE_PERIOD: Duration = Duration::from_secs(60);
/// The maximum number of keys on one lease. They all expire in one revision, so more would cause
/// a huge watch batch.
const REUSE_KEYS: usize = 1000;

#[derive(Default)]
pub(crate) struct EventLeases {
    current: Mutex<Option<Granted>>,
    grant: SharedCall<Result<(), StoreError>>,
}

struct Granted {
    lease: i64,
    reusable_until: Instant,
    keys: usize,
}

impl EventLeases {
    /// Returns a lease that lasts at least `EVENT_TTL` from now.
    pub(crate) async fn lease(&self, store: &StoreClient) -> Result<i64, StoreError> {
        loop {
            if let Some(granted) = self
                .current
                .lock()
                .as_mut()
                .filter(|granted| granted.is_reusable())
            {
                granted.keys += 1;
                return Ok(granted.lease);
            }
            self.grant.run(Box::pin(self.replace(store))).await?;
        }
    }

    async fn replace(&self, store: &StoreClient) -> Result<(), StoreError> {
        if !self.current.lock().as_ref().is_some_and(Granted::is_reusable) {
            let lease = store.grant_lease(EVENT_TTL + REUSE_PERIOD).await?;
            *self.current.lock() = Some(Granted {
                lease,
                reusable_until: Instant::now() + REUSE_PERIOD,
                keys: 0,
            });
        }
        Ok(())
    }
}

impl Granted {
    fn is_reusable(&self) -> bool {
        self.keys < REUSE_KEYS && Instant::now() < self.reusable_until
    }
}
