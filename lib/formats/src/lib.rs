//! The stored formats that backups share with a machine's configuration.

pub mod backup_policy;
pub mod identity;
pub mod key_files;
pub mod member;
