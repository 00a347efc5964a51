//! The client, through the crate's public interface.

mod against_an_api;
mod choice_of_servers;
mod leadership_in_simulated_time;
mod narrowing;
