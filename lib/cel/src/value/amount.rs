//! A quantity, with the part of upstream's representation that expressions can observe.
//!
//! `apimachinery/pkg/api/resource` keeps a quantity as an `int64` times a power of ten if its text is short,
//! and as a big decimal otherwise. Only the first form with a power of at least zero is an integer, so
//! `1000m` and `1.5Gi` aren't.

use quantity::{ParseQuantityError, Quantity};

#[derive(Debug, Clone, Copy)]
pub struct Amount {
    pub(crate) quantity: Quantity,
    /// The power of ten, or `None` for a big decimal.
    scale: Option<i32>,
}

/// What the suffix of a quantity multiplies it by.
enum Factor {
    PowerOfTen(i32),
    PowerOf1024(i32),
}

/// Splits a valid quantity into its number and its factor.
fn split(text: &str) -> (&str, Factor) {
    let (number, suffix) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let rank = |letters: &str| {
        (1..)
            .zip(letters.chars())
            .find(|(_, c)| suffix.starts_with(*c))
            .map(|(rank, _)| rank)
    };
    let factor = if suffix.ends_with('i') {
        Factor::PowerOf1024(rank("KMGTPE").unwrap_or(0))
    } else if suffix.len() > 1 {
        Factor::PowerOfTen(suffix[1..].parse().unwrap_or(0))
    } else {
        Factor::PowerOfTen(3 * (rank("kMGTPE").unwrap_or(0) - rank("mun").unwrap_or(0)))
    };
    (number, factor)
}

impl Amount {
    pub(crate) fn parse(text: &str) -> Result<Self, ParseQuantityError> {
        let quantity = text.parse()?;
        let (number, factor) = split(text);
        let number = number.trim_start_matches(['+', '-', '0']);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let [whole, fraction] =
            [whole.len().max(1), fraction.len()].map(|length| i32::try_from(length).unwrap_or(i32::MAX));
        let scale = match factor {
            Factor::PowerOfTen(power) => {
                Some(power.saturating_sub(fraction)).filter(|scale| *scale >= -9 && whole <= 18 - fraction)
            }
            Factor::PowerOf1024(power) => (fraction == 0 && whole <= 14 - 3 * power).then_some(0),
        };
        Ok(Self { quantity, scale })
    }

    pub(crate) fn from_int(value: i64) -> Self {
        Self {
            quantity: Quantity::from_int(value),
            scale: Some(0),
        }
    }

    /// Adds or subtracts `other`.
    pub(crate) fn joined(self, other: Self, join: fn(Quantity, Quantity) -> Quantity) -> Self {
        let scale = self.scale.zip(other.scale).map(|(own, others)| {
            if other.quantity.is_zero() {
                own
            } else if self.quantity.is_zero() {
                others
            } else {
                own.min(others)
            }
        });
        let quantity = join(self.quantity, other.quantity);
        Self { quantity, scale }
    }

    pub(crate) fn integer(&self) -> Option<i64> {
        let value = self.quantity.value();
        (self.scale? >= 0 && Quantity::from_int(value) == self.quantity).then_some(value)
    }

    /// Multiplies the digits by the power of ten as doubles, which rounds as upstream does.
    pub(crate) fn approximate(&self) -> f64 {
        let text = self.quantity.to_string();
        let (number, factor) = split(&text);
        let scale = self.scale.unwrap_or(-9).min(308);
        let digits = |power: i32| {
            let exponent = power.saturating_sub(scale);
            format!("{number}e{exponent}").parse().unwrap_or(f64::NAN)
        };
        let digits = match factor {
            Factor::PowerOfTen(power) => digits(power),
            Factor::PowerOf1024(power) => digits(0) * 1024_f64.powi(power),
        };
        let power = 10_f64.powi(scale.abs());
        digits * if scale < 0 { 1.0 / power } else { power }
    }
}
