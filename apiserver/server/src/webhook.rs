//! Calls to webhooks: of admission, and all others that have a `clientConfig`.

pub(crate) mod client;
mod connection;
mod kubeconfig;
mod metrics;
mod response_cache;
mod target;

pub(crate) use client::Client;
pub(crate) use kubeconfig::ReviewServer;
pub(crate) use metrics::{Called, Metrics, Phase};
pub(crate) use response_cache::ResponseCache;
