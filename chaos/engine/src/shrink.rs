//! Reduces the faults of a failed run to those that matter, by delta debugging.

use std::collections::BTreeSet;

/// Returns the indexes of a subset of `count` faults that still fails, and from which no single
/// one can be removed.
///
/// `fails` runs the faults at the given indexes, which ascend.
/// It is never asked twice about one subset, nor about all faults or none. `guesses` are tried first.
///
/// # Errors
/// The first error of `fails`.
pub async fn shrink<E>(
    count: usize,
    guesses: Vec<Vec<usize>>,
    mut fails: impl AsyncFnMut(&[usize]) -> Result<bool, E>,
) -> Result<Vec<usize>, E> {
    let mut kept: Vec<_> = (0..count).collect();
    let mut tried = BTreeSet::from([Vec::new(), kept.clone()]);
    for guess in guesses {
        if tried.insert(guess.clone()) && fails(&guess).await? {
            kept = guess;
            break;
        }
    }
    let mut size = kept.len().div_ceil(2);
    'shrinking: while size > 0 {
        for start in (0..kept.len()).step_by(size) {
            let rest = [&kept[..start], &kept[kept.len().min(start + size)..]].concat();
            if tried.insert(rest.clone()) && fails(&rest).await? {
                size = size.min(rest.len().div_ceil(2));
                kept = rest;
                continue 'shrinking;
            }
        }
        size /= 2;
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::shrink;

    /// Returns what is left of twenty faults, and the number of runs.
    async fn shrunk(culprits: &[usize], guesses: Vec<Vec<usize>>) -> (Vec<usize>, usize) {
        let mut runs = 0;
        let fails = async |kept: &[usize]| {
            runs += 1;
            Ok::<_, ()>(culprits.iter().all(|culprit| kept.contains(culprit)))
        };
        (shrink(20, guesses, fails).await.unwrap(), runs)
    }

    #[tokio::test]
    async fn only_the_faults_that_matter_are_left() {
        for culprits in [&[0][..], &[19], &[3, 17], &[4, 5, 11]] {
            assert_eq!(shrunk(culprits, vec![vec![1]]).await.0, culprits);
        }
        assert_eq!(shrunk(&[7], vec![vec![], vec![7]]).await, (vec![7], 1));
    }
}
