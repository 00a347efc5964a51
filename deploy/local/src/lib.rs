//! Clusters on this machine: each node a network namespace, each part a process in the background. Also their chaos runs.

pub mod access;
mod chaos;
pub mod cli;
pub mod cluster;
pub mod commands;
mod firewall;
mod health;
mod image;
mod load;
mod logs;
mod machine;
pub mod minikube;
mod network;
mod preflight;
pub mod profile;
mod service;
pub mod upgrade;
mod visitor;
