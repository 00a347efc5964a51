//! `trireme import` and `trireme export`: move a cluster from kubeadm's control plane to ours, and back.
//!
//! Both translate one snapshot in etcd's format into another. Neither changes its source.

pub mod export;
mod flags;
pub mod import;
mod kubeadm;
mod settings;
mod snapshot;
#[cfg(test)]
mod tests;
