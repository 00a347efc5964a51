//! The handler chain, which takes each HTTP request to its handler.
//!
//! All requests pass the same steps: timeout and panic guard, authentication, impersonation, in-flight limits,
//! authorization, routing, dispatch (upstream: server/config.go DefaultBuildHandlerChain, the same order with fewer
//! steps).

mod call;
mod decode;
mod dispatch;
mod flow_control;
mod handler;
mod in_flight;
mod preconditions;
mod render;
mod warnings;

pub(crate) use call::Call;
pub(crate) use decode::decode_body;
pub(crate) use dispatch::not_allowed;
pub(crate) use handler::HandlerChain;
pub(crate) use in_flight::{Charge, Transfer};
pub(crate) use preconditions::Term;
pub(crate) use render::{list_response, object_response, value_response};
