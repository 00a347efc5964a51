//! Backups of a cluster: their formats, buckets, retention and verification, and the parts of a restore that
//! need only the backup. Nothing here knows a machine's configuration or its services.

pub mod archive;
pub mod bucket;
pub mod catalog;
pub mod claim;
pub mod difference;
pub mod folder;
pub mod handover;
pub mod inspect;
pub mod key_copy;
pub mod last_backup;
pub mod layout;
pub mod lineage;
pub mod list;
pub mod locations;
pub mod migrations;
pub mod named_files;
pub mod objects;
pub mod passphrase;
pub mod progress;
pub mod record;
pub mod relation;
pub mod replay;
pub mod retention;
pub mod scratch;
pub mod sealed;
pub mod settings;
pub mod shipping;
pub mod verify;
pub mod volumes;
