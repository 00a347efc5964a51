//! Runs the `kvstore` binary.

mod gateway;
mod logs;
mod members;
mod process;
mod refusals;
mod world;
