//! Fuzz targets for the parsers that we wrote. `cargo xtask fuzz` runs them under libFuzzer.
//!
//! No input may make a target panic, overflow its stack, hang or use up the memory.

mod api;
mod requests;
mod store;
mod streams;

/// A parser, and the code that uses what it has parsed.
pub struct Target {
    pub name: &'static str,
    /// Parses and uses one input. Returns `None` if the input is rejected.
    pub run: fn(&[u8]) -> Option<()>,
    /// Valid inputs from which the fuzzer starts.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

pub const TARGETS: [Target; 9] = [
    api::CEL,
    api::PROTOBUF,
    api::PATCHES,
    api::SELECTORS,
    streams::SPDY,
    streams::HPACK,
    requests::REQUESTS,
    store::LOG_FRAMES,
    store::SNAPSHOT_FILES,
];
