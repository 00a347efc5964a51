//! How long a transfer to a follower may go without progress.
//!
//! Data that was sent may wait in buffers before a narrow link, so the time grows with its amount. It also doubles after
//! each timeout. However slow a link is, a transfer therefore ends up with enough time instead of starting over for ever.

use crate::election::Contact;
use std::sync::Arc;
use std::time::Duration;
use support::Bug;

/// The time for each mebibyte, which is what a link of 1 Mbit/s needs.
const PER_MEBIBYTE: Duration = Duration::from_secs(8);
const MOST_DOUBLINGS: u32 = 6;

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

    /// The time for the response to a request without data. It doesn't grow, so that an outage is over when it is over.
    pub fn for_request(&self) -> Duration {
        self.contact.rpc_timeout()
    }

    /// The time until the next sign of progress, for which `bytes` have to arrive.
    pub fn for_data(&self, bytes: usize) -> Duration {
        if self.contact.sabotage.is(Bug::FixedTransferDeadline) {
            return Duration::from_secs(1);
        }
        let sending = PER_MEBIBYTE.mul_f64(bytes as f64 / f64::from(1 << 20));
        (self.for_request() + sending) * (1 << self.doublings)
    }

    /// Records that the time of [`TransferTimeout::for_data`] wasn't enough.
    pub fn ran_out(&mut self) {
        self.doublings = (self.doublings + 1).min(MOST_DOUBLINGS);
    }

    /// Records progress after `took`, of the time `allowed`.
    pub fn progressed(&mut self, took: Duration, allowed: Duration) {
        if took * 4 < allowed {
            self.doublings = self.doublings.saturating_sub(1);
        }
    }
}
