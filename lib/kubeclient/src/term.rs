//! Fences a leader's writes, so that none takes effect after its term has ended.
//!
//! Each write names the term in a header, and the API server commits the write only if that term is still
//! current. If a server doesn't support fencing, only timing protects the write. The write then waits until
//! the leader has renewed the lease with a longer duration, and is sent only well before that lease expires.

use http::{HeaderMap, HeaderName, HeaderValue, Request};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The fencing header. In a request, it is `NAMESPACE/NAME ACQUIRE-TIME HOLDER`.
/// In a response, it signals that the server supports fencing.
pub(crate) const FENCE: HeaderName = HeaderName::from_static("trireme-fence");
/// How long the leader keeps using the longer lease duration after it last used a server without fencing.
/// This is as long as the longest request.
const UNFENCED_PERIOD: Duration = Duration::from_secs(65);
/// Without fencing, a leader stops writing this long before its lease expires, as upstream.
pub(crate) const UNFENCED_MARGIN: Duration = Duration::from_secs(5);

/// The mechanism that keeps a former leader from writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protection {
    /// The store rejects the former leader's writes.
    Fence,
    /// The leader stops writing well before its lease expires.
    Margin,
}

tokio::task_local! {
    static CURRENT: Arc<Term>;
}

pub(crate) struct Term {
    fence: HeaderValue,
    margin: watch::Sender<Margin>,
    /// Notified when an unfenced write is waiting for a renewal with an extended duration.
    pub(crate) renewal_wanted: Notify,
    pub(crate) lost: CancellationToken,
    pub(crate) stop: CancellationToken,
}

#[derive(Default)]
struct Margin {
    /// When a server without fencing was last used.
    needed_at: Option<Instant>,
    /// The deadline for sending writes to a server that doesn't support fencing.
    valid_until: Option<Instant>,
}

/// Adds the fencing header to a write that is made within [`Leadership::fenced`](crate::Leadership::fenced).
/// The clients of this crate do that automatically. This function is for other clients, whose servers must
/// all support fencing.
pub fn add_fence<B>(request: &mut Request<B>) {
    if let Some(term) = Term::current().filter(|_| !request.method().is_safe()) {
        term.add_fence(request.headers_mut());
    }
}

impl Term {
    pub(crate) fn new(fence: HeaderValue) -> Self {
        Self {
            fence,
            margin: watch::Sender::default(),
            renewal_wanted: Notify::new(),
            lost: CancellationToken::new(),
            stop: CancellationToken::new(),
        }
    }

    /// Returns the term of the enclosing `Leadership::fenced` call, if any.
    pub(crate) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    pub(crate) fn scope<F: Future>(self: &Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(Arc::clone(self), work)
    }

    pub(crate) fn add_fence(&self, headers: &mut HeaderMap) {
        headers.insert(FENCE, self.fence.clone());
    }

    /// Waits until a write may be sent without a fence.
    pub(crate) async fn within_lease(&self) {
        let mut margin = self.margin.subscribe();
        loop {
            self.needs_margin();
            if margin.borrow_and_update().valid_until > Some(Instant::now()) {
                return;
            }
            self.renewal_wanted.notify_one();
            // `changed` can't fail, because `self` owns the sender.
            let _ = margin.changed().await;
        }
    }

    /// Records that a server without fencing is in use, so that renewals extend the lease duration.
    pub(crate) fn needs_margin(&self) {
        self.margin.send_if_modified(|margin| {
            margin.needed_at = Some(Instant::now());
            false
        });
    }

    /// Returns the lease duration for the next renewal. Call this before sending the renewal. A renewal may
    /// shorten the lease even if its response is lost, so this also moves the deadline for unfenced writes
    /// earlier if necessary.
    pub(crate) fn announce(
        &self,
        duration_of: impl FnOnce(Protection) -> Duration,
    ) -> (Protection, Duration) {
        let mut announced = (Protection::Fence, Duration::ZERO);
        self.margin.send_if_modified(|margin| {
            let protection = match margin.needed_at {
                Some(at) if at.elapsed() < UNFENCED_PERIOD => Protection::Margin,
                _ => Protection::Fence,
            };
            let duration = duration_of(protection);
            announced = (protection, duration);
            margin.valid_until = margin
                .valid_until
                .min(valid_until(Instant::now(), protection, duration));
            false
        });
        announced
    }

    /// Records that the renewal sent at `sent_at` has succeeded.
    pub(crate) fn renewed(&self, sent_at: Instant, announced: (Protection, Duration)) {
        let (protection, duration) = announced;
        self.margin
            .send_modify(|margin| margin.valid_until = valid_until(sent_at, protection, duration));
    }
}

fn valid_until(sent_at: Instant, protection: Protection, duration: Duration) -> Option<Instant> {
    (protection == Protection::Margin).then(|| sent_at + duration.saturating_sub(UNFENCED_MARGIN))
}
