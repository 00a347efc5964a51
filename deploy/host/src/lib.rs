//! Operating system support for commands: files, processes, external programs and the terminal.
//!
//! The crates below `deploy/` depend on each other in one direction: `host` ← `config` ← `roles`
//! ← `machines` ← `local`.

pub mod command;
pub mod files;
pub mod ip;
pub mod leftovers;
pub mod output;
pub mod process;
pub mod runtime;
pub mod steps;
pub mod sudo;
pub mod version;
pub mod yaml_edit;
