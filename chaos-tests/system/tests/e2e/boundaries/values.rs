//! The values at the edges of each type.

use serde_json::{Value, json};

/// What a field or a query parameter holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalar {
    Int32,
    Int64,
    Float,
    IntOrPercent,
    Quantity,
    Time,
    MicroTime,
    Duration,
}

const TIMES: [&str; 5] = [
    "0000-01-01T00:00:00",
    "1969-12-31T23:59:59",
    // Beyond 64 bits of nanoseconds.
    "2262-04-12T00:00:00",
    // The last second of the time library, and that of the API.
    "9999-12-30T22:00:00",
    "9999-12-31T23:59:59",
];

impl Scalar {
    pub fn boundaries(self) -> Vec<Value> {
        let times = |end: &str| json!(TIMES.map(|time| format!("{time}{end}")));
        let values = match self {
            Self::Int32 => json!([i32::MIN, -1, 0, u16::MAX, i32::MAX]),
            Self::Int64 => json!([
                i64::MIN,
                -1,
                0,
                i32::MAX,
                1_i64 << 32,
                999_999_999_999_i64,
                i64::MAX
            ]),
            Self::Float => json!([f64::MIN, 0.0, f64::MIN_POSITIVE, f64::MAX]),
            Self::IntOrPercent => json!([i32::MIN, 0, u16::MAX, i32::MAX, "100%", "9223372036854775807%"]),
            Self::Quantity => json!(["-8Ei", "0", "1n", "9223372036854775807", "1e30", "1e2147483647"]),
            Self::Time => times("Z"),
            Self::MicroTime => times(".999999Z"),
            Self::Duration => json!(["-1s", "0s", "2562047h", "99999999999999999999h"]),
        };
        serde_json::from_value(values).expect("a list")
    }
}
