//! HTTP clients for admission, conversion, authentication and authorization webhooks.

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
