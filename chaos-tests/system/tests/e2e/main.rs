//! The real binary on this machine, driven as a user drives it: `trireme` and stock `kubectl`.
//!
//! Needs root, and what `cargo xtask setup` installs; without them these tests fail, they never skip.

mod boundaries;
mod browser;
mod certificates;
mod chaos;
mod choice;
mod closed_host;
mod console;
mod daily_work;
mod damage;
mod database;
mod descriptors;
mod devices;
mod dual_stack;
mod first_minutes;
mod full_disk;
mod interrupted;
mod leader_loss;
mod leaders;
mod like_a_kubelet;
mod loopback;
mod monitoring;
mod namespaces;
mod network_plugin;
mod node_loss;
mod operator;
mod pages;
mod registry;
mod released;
mod restart;
mod roles;
mod rootless;
mod scenarios;
mod security_settings;
mod several_nodes;
mod store_memory;
mod topologies;
mod traces;
mod twin;
mod undo;
mod why;
mod workloads;

use test_harness::{images, world};
