//! Authentication by client certificates, service-account tokens, bootstrap tokens, ID tokens and a webhook;
//! impersonation.
//!
//! A request without credentials is anonymous. A request with invalid credentials is rejected, never treated as
//! anonymous.

mod bootstrap_token;
mod claims;
mod configuration;
mod impersonation;
mod oidc;
mod request;
mod secret_token;
mod service_account;
mod token_keys;
mod token_webhook;

pub use configuration::Anonymous;
pub(crate) use configuration::Authenticators;
pub(crate) use impersonation::impersonated;
pub(crate) use oidc::Oidc;
pub use oidc::OidcConfig;
pub(crate) use request::{authenticate, authenticate_token};
pub(crate) use token_keys::{Claims, ObjectRef, PrivateClaims, TokenKeys};
pub(crate) use token_webhook::TokenWebhook;
pub use token_webhook::TokenWebhookConfig;
