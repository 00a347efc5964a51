//! The value of a quantity, with its arithmetic, ordering and rounding.

use std::cmp::Ordering;
use std::ops::{Add, Sub};

pub(crate) const NANO: i128 = 1_000_000_000;

/// The notation of a quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Format {
    /// Decimal suffixes: `n u m`, none, `k M G T P E`.
    #[default]
    DecimalSi,
    /// Binary suffixes: `Ki Mi Gi Ti Pi Ei`.
    BinarySi,
    /// A decimal exponent, such as `e3` or `E6`.
    DecimalExponent,
}

/// A Kubernetes quantity. It is exact to one billionth.
#[derive(Clone, Copy, Debug, Default)]
pub struct Quantity {
    pub(crate) nanos: i128,
    pub(crate) format: Format,
    /// The digits and the power of ten of a parsed amount for which `nanos` saturates.
    /// Only printing uses them.
    pub(crate) huge: Option<(i64, i32)>,
}

impl Quantity {
    pub fn from_int(value: i64) -> Self {
        Self {
            nanos: i128::from(value) * NANO,
            ..Self::default()
        }
    }

    pub fn from_milli(value: i64) -> Self {
        Self {
            nanos: i128::from(value) * (NANO / 1000),
            ..Self::default()
        }
    }

    /// Returns the value in whole units, rounded away from zero. Saturates.
    pub fn value(&self) -> i64 {
        saturate(div_away(self.nanos, NANO))
    }

    /// Returns the value in thousandths, rounded away from zero. Saturates.
    pub fn milli_value(&self) -> i64 {
        saturate(div_away(self.nanos, NANO / 1000))
    }

    /// Rounds away from zero to whole thousandths.
    #[must_use]
    pub fn rounded_to_milli(self) -> Self {
        const MILLI: i128 = NANO / 1000;
        let nanos = div_away(self.nanos, MILLI).checked_mul(MILLI);
        Self {
            nanos: nanos.unwrap_or(self.nanos),
            ..self
        }
    }

    pub fn is_zero(&self) -> bool {
        self.nanos == 0
    }

    pub fn is_negative(&self) -> bool {
        self.nanos < 0
    }

    pub fn is_integer(&self) -> bool {
        self.nanos % NANO == 0
    }

    /// Builds the result of an operation on `self` and `other`.
    /// It has the notation of `self`, or that of `other` if `self` is zero.
    fn joined_with(self, other: Self, nanos: i128) -> Self {
        let format = if self.is_zero() { other.format } else { self.format };
        Self {
            nanos,
            format,
            huge: None,
        }
    }
}

fn saturate(value: i128) -> i64 {
    i64::try_from(value).unwrap_or(if value < 0 { i64::MIN } else { i64::MAX })
}

/// Rounds away from zero, as upstream does.
fn div_away(value: i128, by: i128) -> i128 {
    let quotient = value / by;
    let rest = value % by;
    quotient + rest.signum()
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.nanos == other.nanos
    }
}

impl Eq for Quantity {}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.nanos.cmp(&other.nanos)
    }
}

impl Add for Quantity {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.joined_with(other, self.nanos.saturating_add(other.nanos))
    }
}

impl Sub for Quantity {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.joined_with(other, self.nanos.saturating_sub(other.nanos))
    }
}
