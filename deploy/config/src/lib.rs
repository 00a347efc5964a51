//! The PKI and the configuration of a machine: keys, kubeconfigs, the flags of roles and the files that hold them. Also the
//! clients of the API and of the store that are made from these.

pub mod api;
pub mod config_file;
pub mod configuration;
pub mod flags;
pub mod kubeconfig;
pub mod machine;
pub mod members;
pub mod pki;
pub mod saved;
pub mod store;
