//! The store's simulation and its checkers.

mod recordings;
mod worlds;
