//! The Kubernetes API server. It serves the API over HTTP and keeps its objects in an etcd v3 store.
//!
//! A request passes through these layers:
//! - `http` handles connections, bodies and content negotiation.
//! - `handler_chain` applies `authn`, flow control and `authz`, and dispatches the resulting [`handler_chain::Call`].
//! - `verbs` implements get, list, watch, create, update, patch and delete for all resources. `subresources`, `reviews`
//!   and `streaming` handle requests that aren't about a stored object as a whole. `admission`, `ownership`,
//!   `services`, `quota` and `escalation` are the steps of a write. `custom` serves the resources of CRDs.
//! - `cache` has one watch cache for each resource, and `store` is the etcd v3 client.
//!
//! `console` serves the web console, and `startup` maintains the objects that the server itself needs.
//!
//! The rules of each kind, such as defaults and validation, are in `apiserver_core`. Replicas share nothing but the
//! store.

mod admission;
mod aggregation;
mod audit;
mod authn;
mod authz;
mod background;
mod cache;
mod component_statuses;
mod config;
mod console;
mod custom;
mod discovery;
mod escalation;
mod handler_chain;
mod health;
mod http;
mod leaders;
mod metrics;
mod openapi;
mod ownership;
mod patching;
mod quota;
mod reviews;
mod server;
mod services;
mod startup;
mod state;
mod store;
mod streaming;
mod subresources;
mod usage;
mod user;
mod verbs;
mod webhook;

pub mod store_health;

pub use aggregation::FrontProxyCa;
pub use apiserver_core::admission::DefaultTolerations;
pub use audit::AuditLog;
pub use authn::{Anonymous, OidcConfig, TokenWebhookConfig};
pub use authz::{AuthorizationWebhookConfig, AuthorizerConfig};
pub use config::{
    ApiServerConfig, KubeletConfig, ServiceAccountConfig, ServingLimits, StaticUser, StoreConfig,
};
pub use metrics::MoreMetrics;
pub use server::{ApiServer, BoundApiServer};
pub use store::{SEALED_PREFIXES, reseal, store_record};
