//! Limits the memory that responses take.
//!
//! A request of a few bytes can ask for all the data of a store. So whatever collects records for a response
//! first reserves their memory, and is refused if there is none.

use crate::rejection::Rejection;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The longest message that etcd sends, and that gRPC's clients accept.
pub const MAX_MESSAGE_BYTES: usize = i32::MAX as usize;

/// A response of at most this size isn't counted, so that most requests don't touch the shared counter.
const UNCOUNTED: usize = 64 << 10;
/// A response of at most this size may use the half of the memory that larger ones can't have. Clients that
/// read large responses slowly therefore can't keep the others from reading single values.
const SMALL: usize = 4 << 20;

/// The memory that the responses of a member share.
#[derive(Debug)]
pub struct ResponseMemory {
    limit: usize,
    used: AtomicUsize,
}

impl ResponseMemory {
    /// `limit` is in bytes.
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            used: AtomicUsize::new(0),
        }
    }

    /// The most bytes that one response may take.
    pub fn largest(&self) -> usize {
        (self.limit / 2).min(MAX_MESSAGE_BYTES)
    }

    /// Starts an empty reservation.
    pub fn reserve(self: &Arc<Self>) -> Reservation {
        let mut reservation = Reservation::up_to(self.largest());
        reservation.shared = Some(Arc::clone(self));
        reservation
    }

    /// Takes `bytes` more for a response that then has `total` bytes.
    fn take(&self, bytes: usize, total: usize) -> bool {
        let ceiling = if total <= SMALL {
            self.limit
        } else {
            self.limit / 2
        };
        let grow = |used: usize| used.checked_add(bytes).filter(|used| *used <= ceiling);
        self.used
            .try_update(Ordering::Relaxed, Ordering::Relaxed, grow)
            .is_ok()
    }
}

/// The memory of one response. Dropping it gives the memory back.
#[derive(Debug)]
pub struct Reservation {
    bytes: usize,
    limit: usize,
    shared: Option<Arc<ResponseMemory>>,
    /// The bytes that were taken from `shared`.
    taken: usize,
    was_refused: bool,
}

impl Reservation {
    /// A reservation that may grow to `limit` bytes, whatever other responses take.
    pub fn up_to(limit: usize) -> Self {
        Self {
            bytes: 0,
            limit,
            shared: None,
            taken: 0,
            was_refused: false,
        }
    }

    pub fn unlimited() -> Self {
        Self::up_to(usize::MAX)
    }

    /// Whether the response is large enough to be counted, so that it matters when it is dropped.
    pub fn is_counted(&self) -> bool {
        self.taken > 0
    }

    pub(crate) fn was_refused(&self) -> bool {
        self.was_refused
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// [`Rejection::ResponseTooLarge`] if the response would never fit, and [`Rejection::TooManyRequests`] if
    /// it doesn't fit beside the others.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), Rejection> {
        self.try_grow(bytes).inspect_err(|_| self.was_refused = true)
    }

    fn try_grow(&mut self, bytes: usize) -> Result<(), Rejection> {
        let total = self.bytes.saturating_add(bytes);
        if total > self.limit {
            return Err(Rejection::ResponseTooLarge);
        }
        if let Some(shared) = &self.shared
            && total > self.taken.max(UNCOUNTED)
        {
            if !shared.take(total - self.taken, total) {
                return Err(Rejection::TooManyRequests);
            }
            self.taken = total;
        }
        self.bytes = total;
        Ok(())
    }

    /// Frees `bytes` for later records of the same response.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        self.bytes -= bytes;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(shared) = &self.shared
            && self.taken > 0
        {
            shared.used.fetch_sub(self.taken, Ordering::Relaxed);
        }
    }
}

/// The memory of a decoded key-value pair in a list, which may have twice the capacity that it needs.
pub(crate) fn decoded_bytes(kv: &proto::mvccpb::KeyValue) -> usize {
    2 * size_of_val(kv) + kv.key.len() + kv.value.len()
}

#[cfg(test)]
mod tests {
    use super::{ResponseMemory, SMALL, UNCOUNTED};
    use crate::rejection::Rejection;
    use std::sync::Arc;

    #[test]
    fn large_responses_share_one_half_and_leave_the_other_to_small_ones() {
        let memory = Arc::new(ResponseMemory::new(4 * SMALL));
        assert_eq!(
            memory.reserve().grow(2 * SMALL + 1),
            Err(Rejection::ResponseTooLarge)
        );
        let [mut large, mut first, mut second] = [(); 3].map(|()| memory.reserve());
        assert_eq!(large.grow(2 * SMALL), Ok(()));
        assert_eq!(memory.reserve().grow(SMALL + 1), Err(Rejection::TooManyRequests));
        assert_eq!([first.grow(SMALL), second.grow(SMALL)], [Ok(()), Ok(())]);
        assert_eq!(memory.reserve().grow(SMALL), Err(Rejection::TooManyRequests));
        assert_eq!(memory.reserve().grow(UNCOUNTED), Ok(()));
        drop((large, first, second));
        assert_eq!(memory.reserve().grow(2 * SMALL), Ok(()));
    }
}
