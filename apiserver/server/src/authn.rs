//! Authentication by client certificates, service-account tokens, bootstrap tokens, ID tokens and a webhook;
//! impersonation.
//!
//! A request without credentials is anonymous. A request with invalid credentials is rejected, never treated as
//! anonymous.

mod bootstrap_token;
mod impersonation;
mod request;
mod secret_token;
mod service_account;

pub(crate) use impersonation::impersonated;
pub(crate) use request::{authenticate, authenticate_token};
