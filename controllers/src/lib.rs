//! The controllers, which bring the cluster to its desired state.
//!
//! Each controller is a module with a pure plan (observed objects in, [`Action`]s out) and a few lines that define
//! what it watches. One [`runner`](crate::ControllerManager) maintains the caches, schedules the work and executes
//! the plans.
//!
//! Invariants:
//! - Plans are deterministic: no I/O, no clock (the time is an input), no iteration over hash maps.
//! - Every write of an existing object carries the version or uid for which it was planned.
//! - Only the elected leader writes; see `kubeclient::LeaderElection`.
//!
//! Follows `cmd/kube-controller-manager` and `pkg/controller` of Kubernetes 1.36.

mod action;
mod adoption;
mod autoscaling;
mod bootstrap_signer;
mod clusterrole_aggregation;
mod config;
mod count;
mod cronjob;
mod csr;
mod daemonset;
mod deployment;
mod device_taint_eviction;
mod discovery;
mod disruption;
mod endpoints;
#[cfg(test)]
mod extremes;
mod garbage_collector;
mod history;
mod invalid_writes;
mod job;
mod load_balancer;
mod manager;
mod namespace;
mod node_ipam;
mod node_lifecycle;
mod node_state;
mod object;
mod packing;
mod path_segment;
mod pod_gc;
mod pod_state;
mod pod_template;
mod proportion;
mod quota;
mod registry;
mod replicaset;
mod resource_claim;
mod root_ca;
mod runner;
mod selecting;
mod service_cidr;
mod serviceaccount;
#[cfg(test)]
mod staleness;
mod statefulset;
mod taint_eviction;
#[cfg(test)]
mod testing;
mod token_cleaner;
mod trimming;
mod volumes;

pub use action::{Action, Actions, Plan};
pub use config::{Config, NodeConfig, SigningConfig};
pub use csr::API_SERVER_LABEL;
pub use invalid_writes::{InvalidWrite, InvalidWrites};
pub use manager::ControllerManager;
pub use node_lifecycle::{RESTORED as NODE_RESTORED, takes_pods as node_takes_pods};
