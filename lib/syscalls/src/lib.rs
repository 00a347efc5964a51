//! The system calls for which rustix has no safe function.

pub mod environment;
pub mod ext4;
pub mod scheduling;
pub mod tap;
