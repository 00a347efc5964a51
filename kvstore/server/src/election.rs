//! Decides when Raft sends heartbeats, when it starts an election, and when it may vote.
//!
//! openraft's timers are fixed when it starts. No single
//! setting suits both a LAN and three continents. So openraft's timers are turned off, and this module
//! replaces them with timeouts that adapt to measured latencies. openraft still decides everything that
//! concerns terms and logs.
//!
//! Invariants:
//! - A member that accepts a leader's message promises not to vote, not even for itself, for an election
//!   timeout. Only a leadership transfer releases it earlier.
//! - Reads are confirmed by numbered rounds, and by no clock.
//! - The optional read lease rests on the promises that followers have stated, not on the leader's own
//!   timeout. So members can have different timeouts, and can change them at any time.
//! - A promise never lasts longer than the time for which a restarted member refuses to vote.
//! - A follower's response counts however late it arrives.

mod contact;
mod followers;
mod links;
mod pace;
mod quorum;
mod rounds;
mod samples;
mod voter;

pub use contact::{Contact, PROBE_INTERVAL};
pub use followers::Read;
pub use links::{Quality, Sample};
pub use quorum::Voters;
pub use rounds::Round;
pub use samples::Peak;
pub use voter::{Candidate, LogEnd};
