//! Decides when a follower learns of a new commit index.
//!
//! Every append carries the index. A notice, which is an append without entries, doubles the messages for a
//! single write. So while entries follow each commit closely, the notice waits for them. It is sent once a
//! follower's client needs it.

use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The longest time for which a notice is held. It delays only watches and serializable reads at a follower.
const MAX_NOTICE_DELAY: Duration = Duration::from_millis(1);

/// The highest index that a follower must apply before it can respond to a write or a linearizable read.
#[derive(Clone, Default)]
pub struct AwaitedCommit(watch::Sender<u64>);

impl AwaitedCommit {
    pub fn raise(&self, index: u64) {
        self.0.send_modify(|awaited| *awaited = index.max(*awaited));
    }
}

/// The notices of one stream of appends.
pub struct Notices<N> {
    awaited: AwaitedCommit,
    /// The commit index of the last append that was sent.
    announced: u64,
    /// When the first notice since the last entries was offered.
    offered: Option<Instant>,
    /// Whether the last entries followed their notice so closely that they could have carried it.
    is_dense: bool,
    held: Option<N>,
}

impl<N> Notices<N> {
    pub fn new(awaited: AwaitedCommit) -> Self {
        Self {
            awaited,
            announced: 0,
            offered: None,
            is_dense: false,
            held: None,
        }
    }

    /// Holds `notice` in place of an earlier one, or returns it if it is to be sent now.
    pub fn offer(&mut self, notice: N) -> Option<N> {
        let offered = *self.offered.get_or_insert_with(Instant::now);
        self.held = Some(notice);
        self.held
            .take_if(|_| !self.is_dense || offered.elapsed() >= MAX_NOTICE_DELAY)
    }

    /// Records an append. It replaces the notice that is held, because a leader's commit index only rises.
    pub fn sent(&mut self, committed: u64, has_entries: bool) {
        (self.announced, self.held) = (committed, None);
        if let Some(offered) = self.offered.take_if(|_| has_entries) {
            self.is_dense = offered.elapsed() < MAX_NOTICE_DELAY;
        }
    }

    pub fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    /// Returns the notice that is held, once it must be sent. This is cancel safe.
    pub async fn due(&mut self) -> Option<N> {
        let offered = self.offered.filter(|_| self.is_holding())?;
        let mut awaited = self.awaited.0.subscribe();
        let announced = self.announced;
        let needed = awaited.wait_for(|awaited| *awaited > announced);
        drop(tokio::time::timeout_at(offered + MAX_NOTICE_DELAY, needed).await);
        self.held.take()
    }
}

#[cfg(test)]
mod tests {
    use super::{AwaitedCommit, Notices};
    use futures::FutureExt as _;

    /// Returns a stream that has announced the index 1, and holds the notice of 2.
    fn holding(awaited: &AwaitedCommit) -> Notices<u64> {
        let mut notices = Notices::new(awaited.clone());
        assert_eq!(notices.offer(1), Some(1));
        notices.sent(1, false);
        notices.sent(1, true);
        assert_eq!(notices.offer(2), None);
        notices
    }

    #[tokio::test(start_paused = true)]
    async fn entries_that_follow_closely_replace_the_notice() {
        let mut notices = holding(&AwaitedCommit::default());
        notices.sent(2, true);
        assert_eq!(notices.due().await, None);
        assert_eq!(notices.offer(3), None);
    }

    #[tokio::test(start_paused = true)]
    async fn without_entries_the_newest_notice_is_sent_and_the_next_is_not_held() {
        let mut notices = holding(&AwaitedCommit::default());
        assert_eq!(notices.offer(3), None);
        assert_eq!(notices.due().await, Some(3));
        notices.sent(3, false);
        notices.sent(3, true);
        assert_eq!(notices.offer(4), Some(4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_of_a_follower_does_not_wait_for_a_notice() {
        let awaited = AwaitedCommit::default();
        let mut notices = holding(&awaited);
        awaited.raise(1);
        assert_eq!(notices.due().now_or_never(), None);
        awaited.raise(2);
        assert_eq!(notices.due().now_or_never(), Some(Some(2)));
    }
}
