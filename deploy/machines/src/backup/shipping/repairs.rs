//! Keeps a bucket that loses objects again and again from costing the history, or a snapshot every few seconds.

use std::time::Duration;
use tokio::time::Instant;
use trireme_config::config_file::cluster::backups::Policy;

const RECENT: Duration = Duration::from_secs(3600);

/// The times at which this server has found the chain broken.
pub struct Repairs {
    times: Vec<Instant>,
    keep: usize,
    /// How far back the scheduled backups reach.
    history: Duration,
}

impl Repairs {
    pub fn new(policy: &Policy) -> Self {
        let keep = policy.kept();
        let history = policy
            .interval()
            .unwrap_or_default()
            .saturating_mul(keep.try_into().unwrap_or(u32::MAX));
        Self {
            times: Vec::new(),
            keep,
            history,
        }
    }

    /// Notes a repair, and returns how long it should wait.
    pub fn add(&mut self, now: Instant) -> Duration {
        self.times.retain(|time| now - *time < self.history.max(RECENT));
        self.times.push(now);
        Duration::from_secs(1 << self.within(RECENT, now).min(10))
    }

    /// Returns how many backups to keep, so that no repair displaces a scheduled one.
    pub fn keep(&self, now: Instant) -> usize {
        self.keep.saturating_add(self.within(self.history, now))
    }

    fn within(&self, span: Duration, now: Instant) -> usize {
        self.times.iter().filter(|time| now - **time < span).count()
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, Policy, RECENT, Repairs};

    #[test]
    fn repairs_slow_down_and_displace_no_scheduled_backup() {
        let now = Instant::now();
        let mut repairs = Repairs::new(&Policy::default());
        assert_eq!(
            [0, 0, 0, 2].map(|hours| repairs.add(now + RECENT * hours).as_secs()),
            [2, 4, 8, 2]
        );
        assert_eq!(
            [3, 169, 171].map(|hours| repairs.keep(now + RECENT * hours)),
            [32, 29, 28]
        );
    }
}
