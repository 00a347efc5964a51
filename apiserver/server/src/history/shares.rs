//! Keeps one namespace, or one cluster-scoped resource, from pushing the others' history off the disk.
//!
//! An account may write half of the history's size at once, and then the whole size in a quarter of the
//! retention. Beyond that, its writes are recorded without their values.

use apiserver_core::history::Retention;
use std::collections::BTreeMap;

/// Stands for a value that wasn't kept. It is no JSON, so no release takes it for an object.
pub(crate) const OMITTED: &[u8] = b"-";
/// A tiny history is divided as if it had this size.
const MIN_BYTES: u64 = 32 << 20;

#[derive(Default)]
pub(super) struct Shares {
    by_account: BTreeMap<String, Share>,
    settled_at_ms: i64,
}

#[derive(Default)]
struct Share {
    /// The bytes in the pending batch, before compression.
    pending: u64,
    /// The bytes on disk that time hasn't made up for yet.
    written: u64,
    is_used_up: bool,
}

impl Shares {
    /// Returns what is recorded for `value`.
    pub(super) fn charge<'a>(&mut self, account: &str, value: &'a [u8]) -> &'a [u8] {
        let share = match self.by_account.get_mut(account) {
            Some(share) => share,
            None => self.by_account.entry(account.to_owned()).or_default(),
        };
        if share.is_used_up {
            return OMITTED;
        }
        share.pending += value.len() as u64;
        value
    }

    /// Records that a batch of `recorded` bytes has taken `written` bytes on disk.
    pub(super) fn settle(&mut self, recorded: u64, written: u64, retention: Retention, now_ms: i64) {
        let size = retention.bytes.max(MIN_BYTES);
        let elapsed_ms = now_ms - std::mem::replace(&mut self.settled_at_ms, now_ms);
        let regained = (4.0 * size as f64 * elapsed_ms as f64 / retention.age.as_millis() as f64) as u64;
        self.by_account.retain(|_, share| {
            let own = std::mem::take(&mut share.pending).min(recorded) * written / recorded.max(1);
            share.written = share.written.saturating_sub(regained) + own;
            share.is_used_up = share.written > size / 2;
            share.written > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{OMITTED, Retention, Shares};
    use std::time::Duration;

    #[test]
    fn a_noisy_namespace_loses_its_own_values_until_it_has_been_quiet() {
        let retention = Retention {
            age: Duration::from_secs(400),
            bytes: 100 << 20,
        };
        let mut shares = Shares::default();
        let value = vec![0; 2 << 20];
        let kept = (0..200).filter(|_| {
            let bytes = shares.charge("noisy", &value).len() as u64;
            shares.settle(bytes, bytes / 2, retention, 0);
            bytes > 1
        });
        assert_eq!(kept.count(), 51);
        assert_eq!(shares.charge("noisy", b"{}"), OMITTED);
        assert_eq!(shares.charge("quiet", b"{}"), b"{}");
        shares.settle(0, 0, retention, 2000);
        assert_eq!(shares.charge("noisy", b"{}"), b"{}");
    }
}
