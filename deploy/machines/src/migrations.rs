//! Converts what releases before 0.4.0 have left on a machine or in its cluster.
//!
//! | module | converts | when |
//! |---|---|---|
//! | [`units`] | a systemd unit without a digest | at a start, until the file has one |
//! | [`images`] | a record of loaded images that any writer of ConfigMaps could change | once; a key in the store records that |
//! | [`published`] | the servers' ConfigMaps, which any such writer could change too | after each start of a server |
//!
//! [`trireme_backup::migrations`] converts a server's own schedule of backups.
//!
//! Servers and agents run these when they start. A restore and an import end with such a start, and a backup from
//! before a conversion lacks its key. So their data takes the same path as that of an upgrade.

pub mod images;
pub mod published;
pub mod units;
