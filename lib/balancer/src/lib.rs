//! A TCP load balancer for the API servers, for clients such as `kubectl` that take only one address.
//!
//! - TLS is passed through: clients see the API server's own certificate, and it sees theirs.
//! - A new connection goes to a ready server. The client's bytes are buffered until the server's first byte
//!   arrives. A server that refuses, closes or times out before that hasn't seen a request, so the balancer
//!   tries another server, or retries for a while.
//! - Connections are closed, so that clients reconnect, if their server stops responding, or stays unready
//!   while another server is ready.
//! - Timeouts grow with each server's measured response time.
//!
//! A request fails if its server dies while handling it.
//! The client can't know whether the request took effect.

mod backends;
mod probe;
mod relay;

pub use backends::{Backend, Backends};
pub use probe::{LoadCredentials, Prober};
pub use relay::relay;
