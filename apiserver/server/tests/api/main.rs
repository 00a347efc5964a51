//! The API server over our store or etcd, as its clients see it: raw HTTPS, the kube crate and stock kubectl.

mod admission_speed;
mod advisories;
mod aggregation;
mod audit;
mod authorizers;
mod bad_input;
mod budgets;
mod cluster;
mod console;
mod contention;
mod custom;
mod deletions;
mod diagnosis;
mod earlier_releases;
mod fences;
mod front_proxy;
mod history;
mod identity;
mod impersonation;
mod kube_client;
mod kubectl;
mod lagging_caches;
mod large_responses;
mod listing;
mod machine_objects;
mod operator;
mod ownership;
mod pods;
mod policies;
mod private_images;
mod protobuf;
mod rejections;
mod replicas;
mod reviewers;
mod revocation;
mod rights;
mod routes;
mod security_metrics;
mod services;
mod stand_in;
mod store;
mod store_failures;
mod unknown_outcomes;
mod unreadable;
mod untimely;
mod untrusted_certificates;
mod views;
mod waiting;
mod watching;
mod webhook_server;
mod webhooks;
mod writing;
mod yaml_bodies;

// The C library's allocator is slower.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
