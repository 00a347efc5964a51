//! Identifies users without reading stored objects: with service account keys, OIDC issuers, the
//! token webhook or the headers of a proxy.

mod claims;
mod configuration;
mod issuer_keys;
mod oidc;
mod public_key;
mod request_headers;
mod token_cache;
mod token_keys;
mod token_webhook;

pub(crate) use configuration::Authenticators;
pub use configuration::{Anonymous, UntimelyRenewal};
pub(crate) use oidc::Oidc;
pub use oidc::OidcConfig;
pub use request_headers::RequestHeaders;
pub use token_keys::is_verified_by;
pub(crate) use token_keys::{Claims, ObjectRef, PrivateClaims, SecretClaims, TokenKeys};
pub(crate) use token_webhook::TokenWebhook;
pub use token_webhook::TokenWebhookConfig;
