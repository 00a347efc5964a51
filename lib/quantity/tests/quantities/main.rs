//! Parsing, printing and arithmetic of quantities.

mod exact_numbers;
mod units;
