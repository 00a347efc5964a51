//! Runs the `kvstore` binary.

mod logs;
mod members;
mod process;
mod refusals;
mod world;
