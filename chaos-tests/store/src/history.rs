//! The clients' requests and their results, with the times of call and return.
//!
//! Times are simulated, or real after [`count_real_time`]. A request without a response may or may not have
//! been executed. Its outcome is [`Outcome::Unknown`], and only the revisions that others saw can decide it.

mod protobuf;

use parking_lot::Mutex;
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse, WatchCreateRequest, WatchResponse,
};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Status};

/// A request of a client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Request {
    Put(#[serde(with = "protobuf")] PutRequest),
    Delete(#[serde(with = "protobuf")] DeleteRangeRequest),
    Txn(#[serde(with = "protobuf")] TxnRequest),
    Range(#[serde(with = "protobuf")] RangeRequest),
    Compact(#[serde(with = "protobuf")] CompactionRequest),
    Grant(#[serde(with = "protobuf")] LeaseGrantRequest),
    KeepAlive(i64),
    Revoke(i64),
}

/// The response of a member. Its revision is in the header.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    Put(#[serde(with = "protobuf")] PutResponse),
    Delete(#[serde(with = "protobuf")] DeleteRangeResponse),
    Txn(#[serde(with = "protobuf")] TxnResponse),
    Range(#[serde(with = "protobuf")] RangeResponse),
    Compacted,
    /// The granted time to live in seconds.
    Granted(i64),
    /// The new time to live, or 0 if there is no such lease.
    Renewed(i64),
    Revoked,
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    Answered {
        revision: i64,
        answer: Answer,
    },
    /// The request certainly had no effect.
    Refused(String),
    /// The request may have had its effect.
    Unknown(String),
}

impl Outcome {
    /// Classifies an error. Only errors of a state machine or a check prove that nothing was changed.
    pub fn from_status(status: &Status) -> Self {
        let text = format!("{:?}: {}", status.code(), status.message());
        let certain = match status.code() {
            Code::InvalidArgument | Code::NotFound | Code::OutOfRange | Code::ResourceExhausted => true,
            Code::FailedPrecondition => true,
            // Some rejections have the code `Unknown`, like transport failures, so they are
            // recognized by their message.
            Code::Unknown => status.message().starts_with("etcdserver: "),
            _ => false,
        };
        if certain {
            Self::Refused(text)
        } else {
            Self::Unknown(text)
        }
    }
}

/// One request of one client.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Operation {
    pub client: String,
    pub member: &'static str,
    pub called: Duration,
    /// `None` if the client stopped waiting.
    pub returned: Option<Duration>,
    pub request: Request,
    pub outcome: Outcome,
}

/// Everything that a watcher received, from its creation to its end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WatchSession {
    pub client: String,
    pub member: &'static str,
    pub opened: Duration,
    #[serde(with = "protobuf")]
    pub create: WatchCreateRequest,
    /// In order, with the time of arrival.
    #[serde(with = "protobuf::timed")]
    pub responses: Vec<(Duration, WatchResponse)>,
    pub ended: Option<String>,
    /// Whether it watches everything. Other watchers are compared with it.
    pub recorder: bool,
}

#[derive(Debug, Default)]
struct Records {
    operations: Vec<Operation>,
    sessions: Vec<WatchSession>,
}

/// Shared by all clients of a world. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct History(Arc<Mutex<Records>>);

impl History {
    /// Records the call. The returned number is for [`History::finish`].
    pub fn begin(&self, client: &str, member: &'static str, request: Request) -> usize {
        self.with(|records| {
            records.operations.push(Operation {
                client: client.to_owned(),
                member,
                called: now(),
                returned: None,
                request,
                outcome: Outcome::Unknown("not answered yet".to_owned()),
            });
            records.operations.len() - 1
        })
    }

    /// Records the return.
    pub fn finish(&self, operation: usize, outcome: Outcome) {
        self.with(|records| {
            // The records of an aborted run have already been taken.
            if let Some(operation) = records.operations.get_mut(operation) {
                operation.returned = Some(now());
                operation.outcome = outcome;
            }
        });
    }

    /// Records a watcher. The returned number is for [`History::heard`] and [`History::ended`].
    pub fn watching(
        &self,
        client: &str,
        member: &'static str,
        create: WatchCreateRequest,
        recorder: bool,
    ) -> usize {
        self.with(|records| {
            records.sessions.push(WatchSession {
                client: client.to_owned(),
                member,
                opened: now(),
                create,
                responses: Vec::new(),
                ended: None,
                recorder,
            });
            records.sessions.len() - 1
        })
    }

    pub fn heard(&self, session: usize, response: WatchResponse) {
        self.with(|records| {
            if let Some(session) = records.sessions.get_mut(session) {
                session.responses.push((now(), response));
            }
        });
    }

    pub fn ended(&self, session: usize, why: String) {
        self.with(|records| {
            if let Some(session) = records.sessions.get_mut(session) {
                session.ended = Some(why);
            }
        });
    }

    /// The number of operations and watchers.
    pub fn sizes(&self) -> (usize, usize) {
        self.with(|records| (records.operations.len(), records.sessions.len()))
    }

    /// Everything recorded so far, in the order of calls.
    pub fn take(&self) -> (Vec<Operation>, Vec<WatchSession>) {
        self.with(|records| {
            (
                std::mem::take(&mut records.operations),
                std::mem::take(&mut records.sessions),
            )
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut Records) -> T) -> T {
        act(&mut self.0.lock())
    }
}

/// When real time began to count.
static BEGUN: OnceLock<Instant> = OnceLock::new();

/// From now on, times are real. For programs that simulate nothing.
pub fn count_real_time() {
    BEGUN.get_or_init(Instant::now);
}

/// Simulated time since the beginning of the world.
pub fn now() -> Duration {
    turmoil::sim_elapsed()
        .or_else(|| BEGUN.get().map(Instant::elapsed))
        .unwrap_or_default()
}
