//! Amounts of resources: `100m`, `1.5Gi`, `2e3`.
//!
//! Follows `apimachinery/pkg/api/resource` (1.36): exact down to 1e-9, rounded away from zero beyond that,
//! and printed in the canonical form of the notation in which it was read. Where upstream's numbers grow
//! without limit or overflow, this crate's numbers saturate.
//!
//! This crate reads no clock and does no I/O. Only printing allocates memory.

mod amount;
mod parse;
mod print;

pub use amount::{Format, Quantity};
pub use parse::ParseQuantityError;

/// Parses a quantity into whole units, like [`Quantity::value`]. Returns 0 for invalid text.
pub fn whole(text: &str) -> i64 {
    text.trim().parse().map_or(0, |amount: Quantity| amount.value())
}

/// Parses a quantity into thousandths, like [`Quantity::milli_value`]. Returns 0 for invalid text.
pub fn milli(text: &str) -> i64 {
    text.trim()
        .parse()
        .map_or(0, |amount: Quantity| amount.milli_value())
}
