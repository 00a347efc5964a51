//! Counts of replicas. The API has them as `int32`, and users may choose any value, so they are added as `i64`.

/// The exact sum.
pub fn sum(counts: impl IntoIterator<Item = i32>) -> i64 {
    counts.into_iter().map(i64::from).sum()
}

/// The nearest number that the API can hold.
pub fn saturated(count: i64) -> i32 {
    i32::try_from(count).unwrap_or(if count < 0 { i32::MIN } else { i32::MAX })
}
