//! The Kubernetes API server: HTTP in front, an etcd v3 store behind, one pipeline between.
//!
//! A request goes down these layers, each of which knows only the next:
//! - `http`: connections, bodies, content negotiation. `handler_chain`: the order in which every request is treated
//!   (`authn`, in-flight limits, `authz`), and dispatch of the resulting [`handler_chain::Call`].
//! - `verbs`: get, list, watch, create, update, patch, delete, the same for every resource; `subresources`,
//!   `reviews` and `streaming` for what isn't an object. `admission`, `ownership`, `services`, `quota` and
//!   `escalation` are the steps of a write. `custom` serves what CustomResourceDefinitions define.
//! - `cache`: one watch cache a resource. `store`: the etcd v3 client.
//!
//! `console` serves the web console.
//!
//! What the objects mean is `apiserver_core`; nothing here decides it. `startup` keeps what the server itself
//! needs in the store. Replicas share nothing but that store.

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
    ApiServerConfig, FrontLimits, KubeletConfig, ServiceAccountConfig, StaticUser, StoreConfig,
};
pub use metrics::MoreMetrics;
pub use server::{ApiServer, BoundApiServer};
pub use store::{SEALED_FOLDERS, reseal, store_record};
