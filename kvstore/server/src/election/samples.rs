//! Summaries of recent measurements.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// The last few measurements. While there are none, all statistics over them are zero.
#[derive(Debug, Default)]
pub struct Recent(VecDeque<Duration>);

impl Recent {
    const KEPT: usize = 5;

    pub fn record(&mut self, sample: Duration) {
        if self.0.len() == Self::KEPT {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    pub fn least(&self) -> Duration {
        self.0.iter().copied().min().unwrap_or_default()
    }

    pub fn median(&self) -> Duration {
        let mut sorted: Vec<Duration> = self.0.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied().unwrap_or_default()
    }
}

/// The largest measurement of the last few seconds.
#[derive(Debug, Default)]
pub struct Peak(Option<(Duration, Instant)>);

impl Peak {
    const TTL: Duration = Duration::from_secs(10);

    pub fn record(&mut self, sample: Duration, now: Instant) {
        let peak = self.get(now);
        // A measurement close to the peak keeps the peak from expiring.
        if sample >= peak * 7 / 8 {
            self.0 = Some((sample.max(peak), now));
        }
    }

    pub fn get(&self, now: Instant) -> Duration {
        match self.0 {
            Some((peak, at)) if now < at + Self::TTL => peak,
            _ => Duration::ZERO,
        }
    }
}
