//! Limits the memory of responses that clients haven't read yet.
//!
//! - Bytes are charged to their user until the connection has written them.
//! - Above the limit, reads with a large or streamed response get 429.
//!   Small responses, such as those to heartbeats, always pass.
//! - A response keeps its flow control seat while its client reads.
//!   If the client reads nothing for a minute, it is disconnected.

mod body;
#[cfg(test)]
mod tests;

use crate::flow_control::Seat;
use crate::user::UserInfo;
use apiserver_core::ApiError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};
use std::sync::{Arc, Weak};
use std::time::Duration;
use support::metrics::{Exposition, Labels};
use tokio_util::sync::CancellationToken;

/// The limit of unread response bytes for one user. It is enough for about a hundred large lists at once.
const USER_BYTES: usize = 128 << 20;
/// When the unread bytes of all users exceed this total, the limit for one user drops to
/// [`CROWDED_USER_BYTES`].
const CROWDED_BYTES: usize = 384 << 20;
const CROWDED_USER_BYTES: usize = 2 << 20;
/// When the unread bytes of all users exceed this total, only administrators, nodes and the control plane get
/// large responses.
const TOTAL_BYTES: usize = 512 << 20;
/// Writes and running watches continue until their user exceeds the limit of unread bytes by this much.
const MARGIN_BYTES: usize = 16 << 20;
/// A client that reads nothing for this long is disconnected.
/// It equals upstream's timeout for a whole response.
const STALL_SECONDS: u32 = 60;

#[derive(Default)]
pub(crate) struct InFlight {
    total: Arc<AtomicUsize>,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    /// Each user's unread bytes, and watches. Those hold no seat, so they need no check while all
    /// has been read.
    users: BTreeMap<String, (Arc<AtomicUsize>, Vec<Weak<Transfer>>)>,
    transfers: Vec<Weak<Transfer>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    /// A write, which can only be rejected before it is executed.
    Write,
    Watch,
    /// A log or a proxied response. Its reader may pause, for example in a pager.
    Stream,
}

/// Counts the unread bytes of one response. Handlers find it in the request's extensions.
pub(crate) struct Transfer {
    kind: Kind,
    is_system: bool,
    own: AtomicUsize,
    user: Arc<AtomicUsize>,
    total: Arc<AtomicUsize>,
    stalled_seconds: AtomicU32,
    seat: Mutex<Option<Seat>>,
    hang_up: CancellationToken,
}

/// Bytes that count against a user's limit until this value is dropped.
pub(crate) struct Charge {
    transfer: Arc<Transfer>,
    bytes: usize,
}

impl InFlight {
    /// Starts counting the bytes of one response.
    ///
    /// # Errors
    /// 429 for a write if the user's unread bytes exceed the limit by more than `MARGIN_BYTES`.
    pub(crate) fn begin(
        &self,
        user: &UserInfo,
        kind: Kind,
        hang_up: CancellationToken,
    ) -> Result<Arc<Transfer>, ApiError> {
        let mut open = self.open.lock();
        let Open { users, transfers } = &mut *open;
        let (unread, watches) = users.entry(user.username.clone()).or_default();
        let transfer = Arc::new(Transfer {
            kind,
            is_system: user.in_group("system:masters")
                || user.in_group("system:nodes")
                || user.username.starts_with("system:kube-"),
            own: AtomicUsize::new(0),
            user: Arc::clone(unread),
            total: Arc::clone(&self.total),
            stalled_seconds: AtomicU32::new(0),
            seat: Mutex::new(None),
            hang_up,
        });
        if kind == Kind::Write && transfer.exceeds_limit_by(MARGIN_BYTES) {
            return Err(overloaded());
        }
        let list = if kind == Kind::Watch { watches } else { transfers };
        list.push(Arc::downgrade(&transfer));
        Ok(transfer)
    }

    /// Checks every second for clients that have stopped reading. Runs until dropped.
    pub(crate) async fn watch_clients(&self) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.tick();
        }
    }

    fn tick(&self) {
        let mut open = self.open.lock();
        let check = |transfer: &Weak<Transfer>| transfer.upgrade().inspect(|open| open.tick()).is_some();
        open.transfers.retain(check);
        open.users.retain(|_, (unread, watches)| {
            // Each open transfer has a reference, so a longer list has ended watches.
            if unread.load(Relaxed) > 0 || watches.len() >= Arc::strong_count(unread) {
                watches.retain(check);
            }
            Arc::strong_count(unread) > 1
        });
    }

    pub(crate) fn write_metrics(&self, all: &mut Exposition) {
        let name = "trireme_apiserver_response_bytes_in_flight";
        all.gauge(name, &Labels::default(), self.total.load(Relaxed));
    }
}

impl Transfer {
    pub(crate) fn from_extensions(extensions: &http::Extensions) -> Result<Arc<Self>, ApiError> {
        extensions.get().cloned().ok_or_else(|| {
            ApiError::internal("the request lacks the extension that counts its response bytes")
        })
    }

    /// Reserves memory for the response. Only the user's other responses count towards the limit, so a single
    /// list is never too large.
    ///
    /// # Errors
    /// 429 if the user is at the limit.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Result<Charge, ApiError> {
        self.check()?;
        Ok(self.charge(bytes))
    }

    fn check(&self) -> Result<(), ApiError> {
        if self.kind != Kind::Write && self.exceeds_limit_by(0) {
            return Err(overloaded());
        }
        Ok(())
    }

    fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge {
            transfer: Arc::clone(self),
            bytes: 0,
        };
        charge.add(bytes);
        charge
    }

    fn counters(&self) -> [&AtomicUsize; 3] {
        [&self.own, &self.user, &self.total]
    }

    fn exceeds_limit_by(&self, margin: usize) -> bool {
        let [own, user, total] = self.counters().map(|bytes| bytes.load(Relaxed));
        let others = user.saturating_sub(own);
        match total.saturating_sub(own) {
            // `margin` isn't added to `TOTAL_BYTES`, because each of many users could then use
            // that much extra memory.
            TOTAL_BYTES.. if !self.is_system => margin == 0 || others > 0,
            CROWDED_BYTES.. if !self.is_system => others >= CROWDED_USER_BYTES + margin,
            _ => others >= USER_BYTES + margin,
        }
    }

    fn set_seat(&self, seat: Option<Seat>) {
        *self.seat.lock() = seat;
    }

    fn tick(&self) {
        let seconds = self.stalled_seconds.fetch_add(1, Relaxed);
        if seconds > 0 {
            self.set_seat(None);
        }
        if self.own.load(Relaxed) == 0 {
            // The client has read everything sent so far.
            // It is waiting for the server, so it doesn't count as stalled.
            self.stalled_seconds.fetch_min(1, Relaxed);
        } else if seconds >= STALL_SECONDS && (self.kind != Kind::Stream || self.exceeds_limit_by(0)) {
            self.hang_up.cancel();
        }
    }
}

impl Charge {
    /// Counts more bytes against the user's limit. Returns whether the user is still below that limit.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        self.add(bytes);
        !self.transfer.exceeds_limit_by(0)
    }

    /// Like [`Transfer::reserve`], for more bytes.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.transfer.check()?;
        self.add(bytes);
        Ok(())
    }

    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        for counter in self.transfer.counters() {
            counter.fetch_add(bytes, Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        for counter in self.transfer.counters() {
            counter.fetch_sub(self.bytes, Relaxed);
        }
        self.transfer.stalled_seconds.store(0, Relaxed);
    }
}

fn overloaded() -> ApiError {
    ApiError::too_many_requests("Too many unread responses, please try again later.", 1)
}
