//! The protocol by which a test controls the requests of some users at an API server with `--api-faults`.
//!
//! The test posts a [`Subscription`] to [`SESSION`]. The response is a stream of [`Notice`]s, one JSON
//! document on each line. From then on, each request of these users waits for an [`Order`], which the test
//! posts to [`ORDERS`]. When the stream closes, all requests and watches continue as usual. So no fault
//! outlives its test.
//!
//! The server only carries orders out. Which request gets which fault is decided by the test.

use serde::{Deserialize, Serialize};

pub const SESSION: &str = "/debug/faults/session";
pub const ORDERS: &str = "/debug/faults/orders";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Subscription {
    pub users: Vec<String>,
}

/// A request for a resource, without its body.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub user: String,
    pub verb: String,
    pub group: String,
    pub version: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
    /// The query parameter `resourceVersion` of a read.
    pub resource_version: String,
    /// Whether this is a write that fails if the object has changed meanwhile.
    pub is_conditional: bool,
}

impl Request {
    pub fn is_write(&self) -> bool {
        !matches!(&*self.verb, "get" | "list" | "watch")
    }

    pub fn is_watch(&self) -> bool {
        self.verb == "watch"
    }
}

/// The object that a request has created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Created {
    pub name: String,
    pub uid: String,
}

/// What has happened to the request with this number. The numbers are those of one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub request: u64,
    pub event: Event,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// The request waits for [`Action::Proceed`], [`Action::Execute`], [`Action::Touch`],
    /// [`Action::ListAt`] or [`Action::Refuse`].
    Arrived(Box<Request>),
    /// The server has handled the request.
    Handled { status: u16, created: Option<Created> },
    /// The watch holds back an event.
    Withheld,
    /// The request has ended, or its client has gone.
    Closed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub request: u64,
    pub action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Handles the request and responds. A watch sends its events without delay.
    Proceed,
    /// Handles the request, and waits for another order before it responds.
    Execute,
    /// Stores the request's object again, so that only its resourceVersion changes. Then it proceeds.
    Touch,
    /// Serves a list from the state at this revision.
    ListAt(u64),
    Refuse(Refusal),
    /// Makes a watch send each event this many milliseconds late.
    Delay(u32),
    /// Makes a watch stay open and send nothing.
    Stall,
    /// Ends a watch. The events that it has held back aren't sent.
    End,
}

/// An error in place of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// 410. A watch gets it as an event.
    Expired,
    /// 429, with `Retry-After`.
    TooManyRequests,
    /// 500, as when the store's response is lost.
    Internal,
    /// 503, without `Retry-After`.
    Unavailable,
    /// No response. The connection is closed, with all its other requests.
    Reset,
}
