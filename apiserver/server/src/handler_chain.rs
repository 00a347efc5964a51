//! The handler chain, which takes each HTTP request to its handler.
//!
//! All requests pass the same steps: timeout and panic guard, authentication, impersonation, in-flight
//! limits, authorization, routing, dispatch (upstream: server/config.go DefaultBuildHandlerChain, the same
//! order with fewer steps).

mod dispatch;
mod handler;
mod load;
mod preconditions;
mod warnings;

pub(crate) use handler::{HandlerChain, HttpSettings};
