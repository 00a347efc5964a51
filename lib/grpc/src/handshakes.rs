//! Bounds the sockets of a listener that haven't completed their TLS handshake.
//!
//! A new one displaces the oldest. If new ones were refused, silent clients could lock everybody out.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const TIMEOUT: Duration = Duration::from_secs(10);

/// By the order of their arrival.
type Pending = Arc<Mutex<BTreeMap<u64, CancellationToken>>>;

pub(crate) struct Handshakes {
    limit: usize,
    arrivals: u64,
    pending: Pending,
}

/// Counts until it is dropped.
pub(crate) struct Handshake {
    arrival: u64,
    displaced: CancellationToken,
    pending: Pending,
}

impl Handshakes {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            arrivals: 0,
            pending: Pending::default(),
        }
    }

    pub(crate) fn begin(&mut self) -> Handshake {
        let mut pending = self.pending.lock();
        if pending.len() >= self.limit
            && let Some((_, oldest)) = pending.pop_first()
        {
            oldest.cancel();
        }
        self.arrivals += 1;
        Handshake {
            arrival: self.arrivals,
            displaced: pending.entry(self.arrivals).or_default().clone(),
            pending: Arc::clone(&self.pending),
        }
    }
}

impl Handshake {
    /// Runs `exchange` until it ends, takes too long or is displaced.
    pub(crate) async fn run<T>(self, exchange: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        match tokio::time::timeout(TIMEOUT, self.displaced.run_until_cancelled(exchange)).await {
            Ok(Some(done)) => done,
            Ok(None) => Err(io::Error::other("too many TLS handshakes are in progress")),
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the TLS handshake timed out",
            )),
        }
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.pending.lock().remove(&self.arrival);
    }
}
