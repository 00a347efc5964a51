//! The format of backups, and the state that they hold.

mod format;
mod state;
