//! Authenticates requests by client certificate, service account token, bootstrap token, ID token or webhook,
//! and applies impersonation.
//!
//! A request without credentials is anonymous. A request with invalid credentials is rejected,
//! never treated as anonymous.

mod bootstrap_token;
mod impersonation;
mod request;
mod secret_token;
mod service_account;
mod untimely;

pub(crate) use impersonation::impersonated;
pub(crate) use request::{authenticate, authenticate_token, bearer_token};
pub(crate) use untimely::check_request as check_signing_request;
