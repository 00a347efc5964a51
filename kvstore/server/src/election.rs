//! Decides when Raft sends heartbeats, when it starts an election, and when it may vote.
//!
//! openraft's timers are fixed when it starts, and it discards responses that arrive after them. No single setting suits
//! both a LAN and three continents. So its clock is turned off, and this module takes its place with timeouts that follow
//! measured times. openraft still decides everything that concerns terms and logs.
//!
//! Invariants:
//! - A member that accepts a leader's message promises not to vote, not even for itself, for an election timeout. Only
//!   a leadership transfer releases it earlier.
//! - A leader's read lease rests on the promises that followers have stated in their responses, not on its own timeout.
//!   So members can have different timeouts, and can change them at any time.
//! - A stated promise is never longer than the time for which a restarted member abstains.
//! - A response counts whenever it arrives.

mod contact;
mod followers;
mod pace;
mod quorum;
mod samples;
mod voter;

pub use contact::Contact;
pub use quorum::Voters;
pub use voter::Candidate;
