//! Finds the response to a query.
//!
//! Invariants:
//! - An answer from the zone or the cache waits for nothing, and has no limit.
//! - Until the zone is complete, cluster names get SERVFAIL and not NXDOMAIN, which clients would cache.

use super::protocol::{Change, Outcome, Report, Start};
use super::upstream::Upstream;
use super::wire::Transport;
use futures::future::BoxFuture;
use nodeagent_core::{
    DnsOutcome, DnsZone, finish_chase, is_server_error, question_name, refusal, respond, server_failure,
};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use support::Env;
use tokio_util::task::TaskTracker;

/// A response, or `None` for a message that must be ignored.
pub(super) enum Answer {
    Now(Option<Vec<u8>>),
    Later(BoxFuture<'static, Option<Vec<u8>>>),
}

pub(super) struct Resolver {
    zone: RwLock<DnsZone>,
    is_complete: AtomicBool,
    received: AtomicU64,
    outcomes: Mutex<BTreeMap<Outcome, u64>>,
    pub upstream: Upstream,
    /// The tasks that owe a client a response.
    pub pending: TaskTracker,
}

impl Resolver {
    pub fn new(start: &Start, env: &Env) -> Self {
        Self {
            zone: RwLock::new(start.empty_zone()),
            is_complete: AtomicBool::new(false),
            received: AtomicU64::new(0),
            outcomes: Mutex::default(),
            upstream: Upstream::new(start.addresses.clone(), env),
            pending: TaskTracker::new(),
        }
    }

    pub fn apply(&self, change: Change) {
        match change {
            Change::Zone(change) => self.zone.write().apply(change),
            Change::Complete => self.is_complete.store(true, Ordering::Release),
            Change::Settings(data) => {
                let _reported_by_the_agent = self.zone.write().set_custom_names(&data);
                self.upstream.set_forwarding(&data);
            }
        }
    }

    /// Replaces all records at once by those that `changes` add to `zone`.
    pub fn replace(&self, mut zone: DnsZone, changes: Vec<Change>) {
        let mut others = Vec::new();
        for change in changes {
            match change {
                Change::Zone(change) => zone.apply(change),
                other => others.push(other),
            }
        }
        self.zone.write().replace_records(zone);
        for change in others {
            self.apply(change);
        }
    }

    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub fn report(&self) -> Report {
        let queries = std::mem::take(&mut *self.outcomes.lock());
        Report {
            queries,
            ..self.upstream.report()
        }
    }

    pub fn answer(self: &Arc<Self>, query: &[u8], transport: Transport) -> Answer {
        self.received.fetch_add(1, Ordering::Relaxed);
        let is_complete = self.is_complete.load(Ordering::Acquire);
        let over_udp = transport == Transport::Udp;
        let now = |outcome, response| {
            self.count(outcome);
            Answer::Now(response)
        };
        let found = respond(&self.zone.read(), query, over_udp);
        let (forwarded, aliases) = match found {
            DnsOutcome::Ignore => return Answer::Now(None),
            DnsOutcome::Forward => (query.to_vec(), None),
            _ if !is_complete => return now(Outcome::Unsynced, server_failure(query)),
            DnsOutcome::Reply(reply) => return now(Outcome::Local, Some(reply)),
            DnsOutcome::Chase { query, reply } => (query, Some(reply)),
        };
        let asked = query.to_vec();
        let finish = move |response: Option<Vec<u8>>| {
            let whole = response.and_then(|response| match &aliases {
                Some(aliases) => finish_chase(&asked, aliases, &response, over_udp),
                None => Some(response),
            });
            whole.or_else(|| server_failure(&asked))
        };
        let name = question_name(&forwarded).unwrap_or_default();
        let pool = self.upstream.pool(&name);
        if let Some(response) = pool.cached(&forwarded, transport) {
            return now(Outcome::Cached, finish(Some(response)));
        }
        let Some(response) = pool.forward(forwarded, transport) else {
            return now(Outcome::Refused, refusal(query));
        };
        let resolver = Arc::clone(self);
        Answer::Later(Box::pin(async move {
            let response = response.await;
            if response.as_deref().is_none_or(is_server_error) {
                resolver.count(Outcome::Failed);
                if !resolver.zone.read().may_be_meant(&name) {
                    pool.note_failure(name);
                }
            } else {
                resolver.count(Outcome::Forwarded);
                pool.note_success();
            }
            finish(response)
        }))
    }

    fn count(&self, outcome: Outcome) {
        *self.outcomes.lock().entry(outcome).or_default() += 1;
    }
}
