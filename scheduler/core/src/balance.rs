//! Measures how evenly a node's CPU and memory are used. The cluster caches the result for scoring.

use crate::resources::Amounts;

const BALANCED: i64 = 100;

/// Returns 100 if equal fractions of CPU and memory are used, down to 50 if one is fully used and
/// the other is unused.
pub(crate) fn balance(has: &Amounts, cpu: i64, memory: i64) -> i64 {
    if has.milli_cpu == 0 || has.memory == 0 {
        return BALANCED;
    }
    let cpu = (cpu as f64 / has.milli_cpu as f64).min(1.0);
    let memory = (memory as f64 / has.memory as f64).min(1.0);
    // The standard deviation of two numbers is half their distance.
    ((1.0 - (cpu - memory).abs() / 2.0) * BALANCED as f64) as i64
}

#[cfg(test)]
mod tests {
    use super::balance;
    use crate::resources::Amounts;

    #[test]
    fn balance_is_best_when_the_same_part_of_both_is_used() {
        let has = Amounts {
            milli_cpu: 4000,
            memory: 8 << 30,
            ..Amounts::default()
        };
        assert_eq!(balance(&has, 0, 0), 100);
        assert_eq!(balance(&has, 2000, 4 << 30), 100);
        assert_eq!(balance(&has, 4000, 0), 50);
        assert_eq!(balance(&has, 1000, 4 << 30), 87);
    }
}
