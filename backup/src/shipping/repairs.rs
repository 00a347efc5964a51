//! Keeps a bucket that loses objects again and again from costing a snapshot every few seconds.

use std::time::Duration;
use tokio::time::Instant;

const RECENT: Duration = Duration::from_secs(3600);

/// The recent times at which this server has found the chain broken.
#[derive(Default)]
pub struct Repairs(Vec<Instant>);

impl Repairs {
    /// Notes a repair, and returns how long it should wait.
    pub fn add(&mut self, now: Instant) -> Duration {
        self.0.retain(|time| now - *time < RECENT);
        self.0.push(now);
        Duration::from_secs(1 << self.0.len().min(10))
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, RECENT, Repairs};

    #[test]
    fn repairs_slow_down() {
        let now = Instant::now();
        let mut repairs = Repairs::default();
        assert_eq!(
            [0, 0, 0, 2].map(|hours| repairs.add(now + RECENT * hours).as_secs()),
            [2, 4, 8, 2]
        );
    }
}
