//! Arithmetic on replica counts. The API has them as `int32` and users may choose any value, so
//! sums use `i64`.

/// Adds counts without overflow.
pub fn sum(counts: impl IntoIterator<Item = i32>) -> i64 {
    counts.into_iter().map(i64::from).sum()
}

/// Clamps a count to the range of `int32`.
pub fn saturated(count: i64) -> i32 {
    i32::try_from(count).unwrap_or(if count < 0 { i32::MIN } else { i32::MAX })
}
