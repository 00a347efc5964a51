//! The API server's rules, through the crate's public interface.

mod devices;
mod parsers;
mod verdicts;
