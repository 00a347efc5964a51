//! Ranges of costs and sizes, with saturating arithmetic.

/// The inclusive lower and upper bounds of a cost or size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CostEstimate {
    pub min: u64,
    pub max: u64,
}

impl CostEstimate {
    /// The range of a size about which nothing is known.
    pub(super) const UNKNOWN: Self = Self::new(0, u64::MAX);

    pub(super) const fn new(min: u64, max: u64) -> Self {
        Self { min, max }
    }

    pub(super) const fn fixed(value: u64) -> Self {
        Self::new(value, value)
    }

    pub(super) fn add(self, other: Self) -> Self {
        Self {
            min: self.min.saturating_add(other.min),
            max: self.max.saturating_add(other.max),
        }
    }

    pub(super) fn times(self, other: Self) -> Self {
        Self {
            min: self.min.saturating_mul(other.min),
            max: self.max.saturating_mul(other.max),
        }
    }

    /// Multiplies both bounds by `factor`, rounding up.
    pub(super) fn scaled(self, factor: f64) -> Self {
        Self::new(super::scaled(self.min, factor), super::scaled(self.max, factor))
    }

    /// Returns the smallest range that contains both `self` and `other`.
    pub(super) fn either(self, other: Self) -> Self {
        Self::new(self.min.min(other.min), self.max.max(other.max))
    }
}
