//! Counts the addresses that new sandboxes may have taken.

use parking_lot::Mutex;

#[derive(Default)]
pub struct AddressClaims(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    starting: usize,
    started: usize,
    peak: usize,
}

struct Starting<'a>(&'a Mutex<Counts>);

impl Drop for Starting<'_> {
    fn drop(&mut self) {
        self.0.lock().starting -= 1;
    }
}

impl AddressClaims {
    /// Runs the start of a sandbox. If it fails, the runtime frees its address.
    pub async fn count<T, E>(&self, start: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let _starting = {
            let mut counts = self.0.lock();
            counts.starting += 1;
            counts.peak = counts.peak.max(counts.starting + counts.started);
            Starting(&self.0)
        };
        start.await.inspect(|_| self.0.lock().started += 1)
    }

    /// Forgets the starts that are over.
    pub fn reset(&self) {
        let mut counts = self.0.lock();
        (counts.started, counts.peak) = (0, counts.starting);
    }

    /// Returns the most addresses that the starts since the reset can have had at once.
    pub fn peak(&self) -> usize {
        self.0.lock().peak
    }
}

#[cfg(test)]
mod tests {
    use super::AddressClaims;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn starts_that_fail_in_turn_share_one_address() {
        let claims = AddressClaims::default();
        let mut slow = Box::pin(claims.count(pending::<Result<(), ()>>()));
        assert!(futures::poll!(&mut slow).is_pending());
        for result in [Ok(()), Err(()), Err(())] {
            assert_eq!(claims.count(ready(result)).await, result);
        }
        assert_eq!(claims.peak(), 3);
        claims.reset();
        drop(slow);
        assert_eq!(claims.peak(), 1);
        claims.reset();
        assert_eq!(claims.peak(), 0);
    }
}
