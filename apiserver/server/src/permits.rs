//! Takes a request's permits back while it waits for another party.
//!
//! A webhook or an aggregated server may need the API to answer. Its request must not queue behind those that
//! wait for it.
//!
//! - Permits also bound memory. So a request trades them for a place in the [`WaitingRoom`], which never
//!   makes anybody wait. It keeps that place until it ends.
//! - Nothing is awaited when the wait ends, because the request may hold a lock, or have taken effect.
//!   It gets its seat back even if none is free, and its place stands in for the permit for a large object.
//!
//! A diagnosis keeps its own turn meanwhile, so other diagnoses can still wait for it.

mod room;
#[cfg(test)]
mod tests;

pub(crate) use room::WaitingRoom;

use apiserver_core::ApiError;
use jsontree::Value;
use room::{NoRoom, Place};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// A shorter wait counts as work. So a burst of requests to a quick webhook queues, and takes no room.
pub(crate) const PATIENCE: Duration = Duration::from_millis(20);
/// A review's text exists in the decoded object, in the encoded review, and in the response or a buffer.
const COPIES: usize = 3;
/// A decoded member or list item.
const VALUE_BYTES: usize = 96;
/// How many times its size an object of unknown shape may take when it is decoded.
const EXPANSION: usize = 32;

tokio::task_local! {
    static CURRENT: RefCell<Permits>;
}

/// A seat of priority and fairness.
pub(crate) trait Vacate: Send + Sync {
    fn vacate(&self);
    fn resume(&self);
}

/// What a request keeps in memory for one wait.
#[derive(Clone, Copy)]
pub(crate) enum Kept<'a> {
    Bytes(usize),
    /// What is sent to a webhook, with the request's objects.
    Review(&'a Value),
}

#[derive(Default)]
struct Permits {
    place: Option<Place>,
    seat: Option<Arc<dyn Vacate>>,
    work: Option<OwnedSemaphorePermit>,
    /// The size of the large object that the request works on, or 0.
    object_bytes: usize,
    /// The memory of the current waits. Validating webhooks are called together.
    waiting_bytes: u64,
}

/// A wait without permits, and its memory.
struct Wait(u64);

/// Runs a request, for which the other functions of this module then act.
pub(crate) fn track<F: Future>(request: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(RefCell::default(), request)
}

pub(crate) fn hold_seat(seat: Arc<dyn Vacate>, place: Place) {
    with(|permits| (permits.seat, permits.place) = (Some(seat), Some(place)));
}

/// Keeps the permit for a large object until the request waits or ends.
pub(crate) fn hold_work(permit: OwnedSemaphorePermit, object_bytes: usize) {
    with(|permits| (permits.work, permits.object_bytes) = (Some(permit), object_bytes));
}

/// Waits for another party. If there is no room, the request keeps its permits.
pub(crate) async fn wait_for<F: Future + Unpin>(kept: Kept<'_>, mut other: F) -> F::Output {
    if let Ok(output) = tokio::time::timeout(PATIENCE, &mut other).await {
        return output;
    }
    let _wait = with(|permits| permits.release(kept));
    other.await
}

/// Like [`wait_for`], for a request that has had no effect yet.
///
/// # Errors
/// 429 if the object is large, and its client's other requests have used up their room.
pub(crate) async fn wait_or_refuse<F: Future + Unpin>(
    kept: Kept<'_>,
    mut other: F,
) -> Result<F::Output, ApiError> {
    if let Ok(output) = tokio::time::timeout(PATIENCE, &mut other).await {
        return Ok(output);
    }
    let wait = with(|permits| (permits.release(kept), permits.object_bytes));
    if let Some((Err(NoRoom::ShareUsed), 1..)) = wait {
        let message =
            "Too many large requests of this user wait for admission webhooks, please try again later.";
        return Err(ApiError::too_many_requests(message, 1));
    }
    Ok(other.await)
}

/// Returns `None` for the server's own work, which belongs to no request.
fn with<T>(change: impl FnOnce(&mut Permits) -> T) -> Option<T> {
    CURRENT.try_with(|permits| change(&mut permits.borrow_mut())).ok()
}

impl Permits {
    fn release(&mut self, kept: Kept<'_>) -> Result<Wait, NoRoom> {
        let place = self.place.as_mut().ok_or(NoRoom::TooSmall)?;
        let (bytes, unseen) = match kept {
            Kept::Bytes(bytes) => (bytes, self.object_bytes),
            Kept::Review(review) => {
                let size = review.size();
                (
                    COPIES * size.bytes + VALUE_BYTES * size.values,
                    self.object_bytes.saturating_sub(size.bytes),
                )
            }
        };
        let bytes = place.call_bytes() + (bytes + EXPANSION * unseen) as u64;
        place.grow_to(self.waiting_bytes + bytes)?;
        if let Some(seat) = self.seat.as_ref().filter(|_| self.waiting_bytes == 0) {
            seat.vacate();
        }
        self.work = None;
        self.waiting_bytes += bytes;
        Ok(Wait(bytes))
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        with(|permits| {
            permits.waiting_bytes = permits.waiting_bytes.saturating_sub(self.0);
            if let Some(seat) = permits.seat.as_ref().filter(|_| permits.waiting_bytes == 0) {
                seat.resume();
            }
        });
    }
}
