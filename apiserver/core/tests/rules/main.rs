//! The API server's rules, through the crate's public interface.

mod devices;
mod earlier_agents;
mod parsers;
mod verdicts;
