//! Notices when other programs change the kernel's nftables.
//!
//! Each notification names the netlink port of the socket that caused it. For `nft`, that is its process ID.

use netlink::events;
use nodeagent_core::{Watched, changed_rules};
use nodeagent_server_host::host::network::notifications::{Received, Subscription};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use support::panics::{self, Panicked};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

/// The netlink multicast group `NFNLGRP_NFTABLES`.
const GROUP: u32 = 7;
/// The size above which the agent unsubscribes from notifications during its own transaction.
/// While anybody is subscribed, the kernel allocates a page for each set element in the transaction.
const LARGE_BYTES: usize = 32 << 10;
/// The number of our recent `nft` processes to remember.
/// Notifications from older processes have already been read.
const OWN_PROCESSES: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interference {
    /// Notifications may have been missed.
    Possible,
    Certain,
}

/// Detects changes of nftables by other programs. It subscribes at the first call of `next`.
#[derive(Default)]
pub(super) struct Observer {
    shared: Arc<Shared>,
    reader: OnceLock<Option<AbortOnDropHandle<Result<(), Panicked>>>>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    subscription: Option<Arc<Subscription>>,
    seen: BTreeMap<Watched, Interference>,
    own_processes: VecDeque<u32>,
    own_socket: Option<u32>,
    pauses: usize,
}

/// A guard that pauses the subscription. The subscription resumes when the last guard is dropped.
pub(super) struct Pause<'a>(&'a Shared);

impl Observer {
    /// Waits until another program may have changed the `watched` rules. This method is cancel safe.
    pub async fn next(&self, watched: Watched) -> Interference {
        self.reader.get_or_init(|| self.start());
        loop {
            let changed = self.shared.changed.notified();
            if let Some(seen) = self.shared.state.lock().seen.remove(&watched) {
                return seen;
            }
            changed.await;
        }
    }

    pub fn note_own_process(&self, id: Option<u32>) {
        let processes = &mut self.shared.state.lock().own_processes;
        processes.truncate(OWN_PROCESSES);
        processes.push_front(id.unwrap_or_default());
    }

    pub fn note_own_socket(&self, port: u32) {
        self.shared.state.lock().own_socket = Some(port);
    }

    /// Pauses the subscription if a transaction of this size is large.
    /// Hold the guard until the transaction is done.
    pub fn pause_for(&self, bytes: usize) -> Option<Pause<'_>> {
        (bytes > LARGE_BYTES).then(|| {
            let mut state = self.shared.state.lock();
            state.pauses += 1;
            state.listen();
            Pause(&self.shared)
        })
    }

    fn start(&self) -> Option<AbortOnDropHandle<Result<(), Panicked>>> {
        let subscription = Subscription::new(Some(rustix::net::netlink::NETFILTER), &[GROUP]);
        let subscription =
            subscription.inspect_err(|error| tracing::warn!(%error, "failed to watch nftables"));
        let subscription = Arc::new(subscription.ok()?);
        let mut state = self.shared.state.lock();
        state.subscription = Some(Arc::clone(&subscription));
        state.listen();
        self.shared.note(&mut state, Watched::ALL, Interference::Possible);
        let reader = Arc::clone(&self.shared).read(subscription);
        Some(AbortOnDropHandle::new(panics::spawn("nftables watch", reader)))
    }
}

impl Shared {
    async fn read(self: Arc<Self>, subscription: Arc<Subscription>) {
        loop {
            match subscription.receive().await {
                Ok(Received::Datagram(datagram)) => {
                    let mut state = self.state.lock();
                    let changes = events(&datagram).filter_map(changed_rules);
                    let foreign = changes.filter(|(_, port)| !state.is_own(*port));
                    let foreign: Vec<Watched> = foreign.map(|(watched, _)| watched).collect();
                    self.note(&mut state, foreign, Interference::Certain);
                }
                // Notifications were dropped, for example because another program loaded a large set.
                Ok(Received::Overflow) => {
                    self.note(&mut self.state.lock(), Watched::ALL, Interference::Possible)
                }
                Err(error) => return tracing::warn!(%error, "failed to watch nftables"),
            }
        }
    }

    fn note(&self, state: &mut State, all: impl IntoIterator<Item = Watched>, interference: Interference) {
        for watched in all {
            let seen = state.seen.entry(watched).or_insert(interference);
            *seen = interference.max(*seen);
            self.changed.notify_waiters();
        }
    }
}

impl State {
    fn is_own(&self, port: u32) -> bool {
        self.own_socket == Some(port) || self.own_processes.contains(&port)
    }

    fn listen(&self) {
        if let Some(subscription) = &self.subscription
            && let Err(error) = subscription.listen(self.pauses == 0)
        {
            tracing::warn!(%error, "failed to change the subscription to nftables notifications");
        }
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.pauses -= 1;
        if state.pauses == 0 {
            state.listen();
            self.0.note(&mut state, Watched::ALL, Interference::Possible);
        }
    }
}
