//! The numbers in a world's options: drawn from its seed, or parsed from its arguments.

use anyhow::Context as _;
use support::Random;

/// One of `choices`.
pub fn one_of(random: &Random, choices: &[u64]) -> u64 {
    choices[usize::try_from(random.below(0..choices.len() as u64)).unwrap_or(0)]
}

/// Parses the numbers of a workload: `deployments=2,counters=0`.
///
/// # Errors
/// When a part has no number.
pub fn parse_numbers(text: &str) -> anyhow::Result<Vec<(&str, usize)>> {
    text.split(',')
        .filter(|part| !part.is_empty())
        .map(|part| {
            let (name, value) = part
                .split_once('=')
                .with_context(|| format!("`{part}` has no value"))?;
            let number = value
                .parse()
                .with_context(|| format!("`{value}` isn't a number"))?;
            Ok((name, number))
        })
        .collect()
}
