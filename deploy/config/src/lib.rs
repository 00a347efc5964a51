//! A machine's PKI and configuration: keys, kubeconfigs, role flags and configuration files.
//! It also builds API and store clients from them.

pub mod aliases;
pub mod api;
pub mod check;
pub mod config_file;
pub mod configuration;
pub mod encryption;
pub mod flags;
pub mod kube_apiserver;
pub mod kubeconfig;
pub mod machine;
pub mod members;
pub mod pki;
pub mod saved;
pub mod settings;
pub mod simulated_nodes;
pub mod store;
pub mod store_error;

pub use trireme_formats::identity;
