//! Parses the lists of indexes in a Job, such as `1,3-5` (`validateIndexesFormat`).

#[derive(Debug, thiserror::Error)]
pub(super) enum IndexError<'a> {
    #[error("cannot convert string to integer for index: \"{0}\"")]
    NotANumber(&'a str),
    #[error("too large index: \"{0}\"")]
    TooLarge(&'a str),
    #[error(
        "the fragment \"{0}\" violates the requirement that an index interval can have at most two parts separated \
         by '-'"
    )]
    TooManyParts(&'a str),
    #[error("non-increasing order, previous: {0}, current: {1}")]
    Unordered(i64, i64),
}

/// Returns the first and the last index of each interval. All must be below `completions`.
fn intervals(text: &str, completions: i64) -> impl Iterator<Item = Result<(i64, i64), IndexError<'_>>> {
    let parts = text.split(',').filter(|_| !text.is_empty());
    parts.map(move |part| interval(part, completions))
}

fn interval<'a>(text: &'a str, completions: i64) -> Result<(i64, i64), IndexError<'a>> {
    let number = |part: &'a str| match part.parse::<i64>() {
        Ok(value) if value < completions => Ok(value),
        Ok(_) => Err(IndexError::TooLarge(part)),
        Err(_) => Err(IndexError::NotANumber(part)),
    };
    let Some((first, last)) = text.split_once('-') else {
        return number(text).map(|index| (index, index));
    };
    if last.contains('-') {
        return Err(IndexError::TooManyParts(text));
    }
    match (number(first)?, number(last)?) {
        (first, last) if first < last => Ok((first, last)),
        (first, last) => Err(IndexError::Unordered(first, last)),
    }
}

/// Counts the indexes, which must be ascending.
pub(super) fn count(text: &str, completions: i64) -> Result<i64, IndexError<'_>> {
    let mut total = 0;
    let mut previous = -1;
    for interval in intervals(text, completions) {
        let (first, last) = interval?;
        if first <= previous {
            return Err(IndexError::Unordered(previous, first));
        }
        total += last - first + 1;
        previous = last;
    }
    Ok(total)
}

/// Returns the lowest index that is in both ascending lists. Malformed intervals are skipped.
pub(super) fn first_common(a: &str, b: &str, completions: i64) -> Option<i64> {
    let [mut a, mut b] = [a, b].map(|text| intervals(text, completions).flatten());
    let mut x = a.next()?;
    let mut y = b.next()?;
    loop {
        if x.1 < y.0 {
            x = a.next()?;
        } else if y.1 < x.0 {
            y = b.next()?;
        } else {
            return Some(x.0.max(y.0));
        }
    }
}
