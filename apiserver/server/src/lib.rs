//! The Kubernetes API server. It serves the API over HTTP and keeps its objects in an etcd v3 store.
//!
//! Each layer uses only those below it. From the top:
//! - `handler_chain` applies `authn`, `flow_control` and `access`, and dispatches the resulting
//!   [`call::Call`]. In a test cluster, `faults` stands between the two.
//! - `subresources`, `reviews`, `streaming` and `aggregation` handle requests that aren't about a stored
//!   object as a whole. `custom` serves the resources of CRDs, `console` the web console, and `startup`
//!   maintains the objects that the server itself needs. `diagnosis` says what is wrong with the cluster.
//! - `verbs` implements get, list, watch, create, update, patch and delete for all resources.
//! - `admission`, `ownership`, `services` and `escalation` are steps of a write, whose user and
//!   options are in `writer`.
//! - `objects` reads objects and converts their versions.
//!   `backend` connects to nodes, pods, Services and webhooks.
//! - `state` holds what all requests share, including `authenticators`, `authz`, `revocation` and
//!   the clients in `webhook`.
//! - `budget` limits what is stored, by the figures that the caches and `metering` keep in the `ledger`.
//!   `clients` limits what each client holds, and `permits` frees that while a request waits for others.
//! - `history` keeps on disk what the store's compaction removes.
//! - `cache` has one watch cache for each resource, `store` is the etcd v3 client, and `http` handles
//!   connections, bodies and content negotiation.
//!
//! The rules of each kind, such as defaults and validation, are in `apiserver_core`.
//! Replicas share nothing but the store.

mod access;
mod admission;
mod admission_settings;
mod aggregation;
mod audit;
mod authenticators;
mod authn;
mod authz;
mod backend;
mod background;
mod budget;
mod cache;
mod call;
mod clients;
mod clock_check;
mod component_statuses;
mod config;
mod console;
mod custom;
mod dangling_schemas;
mod diagnosis;
mod discovery;
mod drafts;
mod empty_resources;
mod escalation;
mod faults;
mod flow_control;
mod handler_chain;
mod health;
mod heartbeats;
mod history;
mod http;
mod in_flight;
mod leaders;
mod ledger;
mod machine_objects;
mod metering;
mod metrics;
mod migrations;
mod objects;
mod openapi;
mod ownership;
mod patching;
mod permits;
mod private_key;
mod reachability;
mod replicas;
mod reviews;
mod revocation;
mod scale;
mod server;
mod services;
mod startup;
mod state;
mod store;
mod streaming;
mod subresources;
mod token_file;
mod turns;
mod type_checking;
mod upstream_layout;
mod usage;
mod user;
mod verbs;
mod webhook;
mod whole_floats;
mod writer;

pub mod store_health;

pub use self::http::{ClientCertificate, TransportSecurity, UnknownDirective};
pub use aggregation::FrontProxyCa;
pub use apiserver_core::admission::{DefaultTolerations, Plugin, Plugins};
pub use apiserver_core::authorization::AbacPolicy;
pub use apiserver_core::history::Retention;
pub use apiserver_core::registry::OptionalApi;
pub use audit::{AuditLog, AuditRotation};
pub use authenticators::UntimelyRenewal;
pub use authenticators::is_verified_by;
pub use authenticators::{Anonymous, OidcConfig, RequestHeaders, TokenWebhookConfig};
pub use authz::{AuthorizationWebhookConfig, AuthorizerConfig};
pub use config::{
    ApiServerConfig, Budgets, KubeletConfig, Presence, ServiceAccountConfig, ServingLimits, StaticUser,
    StoreConfig, TokenSettings,
};
pub use diagnosis::{CertificateExpiries, store_problems};
pub use history::HistorySettings;
pub use metrics::MoreMetrics;
pub use private_key::{KeyError, private_key, token_key};
pub use reachability::REACHABILITY_PATH;
pub use revocation::{Revocation, RevocationList, Revoked};
pub use server::{ApiServer, BoundApiServer};
pub use store::{Codec, EncryptionProviders, ProvidersError, SEALED_PREFIXES, Undecryptable, store_record};
pub use token_file::{TokenFileError, static_tokens};
pub use upstream_layout::{Migration, Translation, Untranslatable};
