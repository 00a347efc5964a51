//! Turns the CPU time of successive requests into rates, for `usageNanoCores`.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A shorter interval would give an erratic rate, so the last one is repeated.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct CpuRates(Mutex<BTreeMap<String, Reading>>);

struct Reading {
    at: Instant,
    nanoseconds: u64,
    nanocores: Option<u64>,
}

impl CpuRates {
    /// Takes the CPU time of everything that runs, by ID. Returns the rate of all that the last call had too.
    pub fn update<'a>(&self, times: impl Iterator<Item = (&'a str, u64)>) -> BTreeMap<String, u64> {
        let mut readings = self.0.lock();
        let at = Instant::now();
        let mut before = std::mem::take(&mut *readings);
        for (id, nanoseconds) in times {
            let reading = match before.remove(id) {
                Some(last) if at - last.at < MIN_INTERVAL => last,
                last => {
                    let nanocores = last.and_then(|last| {
                        let used = u128::from(nanoseconds.checked_sub(last.nanoseconds)?);
                        u64::try_from(used * 1_000_000_000 / (at - last.at).as_nanos()).ok()
                    });
                    Reading {
                        at,
                        nanoseconds,
                        nanocores,
                    }
                }
            };
            readings.insert(id.to_owned(), reading);
        }
        readings
            .iter()
            .filter_map(|(id, reading)| Some((id.clone(), reading.nanocores?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_rate_needs_two_readings_and_is_repeated_within_a_second() {
        let rates = super::CpuRates::default();
        let rate = |nanoseconds| rates.update([("c", nanoseconds)].into_iter()).remove("c");
        assert_eq!(rate(1000), None);
        tokio::time::advance(Duration::from_secs(4)).await;
        assert_eq!(rate(3000), Some(500));
        assert_eq!(rate(9000), Some(500));
    }
}
