//! How long a transfer to a follower may go without progress.
//!
//! Data that was sent may wait in buffers in front of a slow link, so the timeout grows with the amount of
//! data. It also doubles each time that it expires. So a transfer eventually gets enough time on any link,
//! instead of restarting forever.

use crate::election::Contact;
use std::sync::Arc;
use std::time::Duration;
use support::Bug;

/// The time allowed for each mebibyte, which is what a link of 1 Mbit/s needs.
const TIMEOUT_PER_MEBIBYTE: Duration = Duration::from_secs(8);
const MAX_DOUBLINGS: u32 = 6;

pub struct TransferTimeout {
    contact: Arc<Contact>,
    doublings: u32,
}

impl TransferTimeout {
    pub fn new(contact: Arc<Contact>) -> Self {
        Self {
            contact,
            doublings: 0,
        }
    }

    /// The timeout of a request without data. It never doubles, so that the end of an outage is
    /// noticed quickly.
    pub fn for_request(&self) -> Duration {
        self.contact.rpc_timeout()
    }

    /// The timeout for a step of a transfer that has to deliver `bytes`.
    pub fn for_data(&self, bytes: usize) -> Duration {
        if self.contact.injected_bug.is(Bug::FixedTransferDeadline) {
            return Duration::from_secs(1);
        }
        let sending = TIMEOUT_PER_MEBIBYTE.mul_f64(bytes as f64 / f64::from(1 << 20));
        (self.for_request() + sending) * (1 << self.doublings)
    }

    /// Records that the timeout of [`TransferTimeout::for_data`] has expired, which doubles it.
    pub fn ran_out(&mut self) {
        self.doublings = (self.doublings + 1).min(MAX_DOUBLINGS);
    }

    /// Records that a step took `took` of the time `allowed`. A fast step undoes one doubling.
    pub fn progressed(&mut self, took: Duration, allowed: Duration) {
        if took * 4 < allowed {
            self.doublings = self.doublings.saturating_sub(1);
        }
    }
}
