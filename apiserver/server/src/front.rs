//! Routes HTTP requests to the code that answers them.
//!
//! All requests pass the same steps: timeout and panic guard, authentication, impersonation, in-flight limits,
//! authorization, the table of routes, dispatch
//! (upstream: server/config.go DefaultBuildHandlerChain, the same order with fewer steps).

mod call;
mod conditions;
mod decode;
mod dispatch;
mod handler;
mod in_flight;
mod lanes;
mod render;
mod warnings;

pub(crate) use call::Call;
pub(crate) use conditions::Term;
pub(crate) use decode::decode_body;
pub(crate) use dispatch::not_allowed;
pub(crate) use handler::Front;
pub(crate) use in_flight::{Charge, Transfer};
pub(crate) use render::{list_response, object_response, partial, value_response};
