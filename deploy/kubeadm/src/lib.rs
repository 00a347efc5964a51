//! `trireme kubeadm import` and `trireme kubeadm export`: move a cluster from kubeadm's control plane to ours, and back.
//!
//! Both translate one snapshot in etcd's format into another.
//! Without a file, they also stop the old control plane and start the new one.

mod etcd;
pub mod export;
mod flags;
mod handover;
pub mod import;
mod kubeadm;
mod others;
mod progress;
mod settings;
mod snapshot;
mod static_pods;
#[cfg(test)]
mod tests;
