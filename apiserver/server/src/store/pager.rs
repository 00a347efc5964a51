//! Reads a range in pages of a bounded size. The store limits only the number of keys, so that number follows
//! the sizes of the values.

use super::client::{MAX_MESSAGE_BYTES, Page};
use super::{StoreClient, StoreError};

const FIRST_KEYS: i64 = 64;
/// From one page to the next, the number of keys grows at most by this factor.
/// It shrinks by it after a page that was too large.
const STEP: i64 = 8;
const AIMED_BYTES: usize = 8 << 20;
/// A larger response isn't received.
const MAX_BYTES: usize = 32 << 20;

pub(crate) struct Pager {
    keys: i64,
}

impl Default for Pager {
    fn default() -> Self {
        Self { keys: FIRST_KEYS }
    }
}

impl Pager {
    /// Like [`StoreClient::list`], but the page may have fewer than `most` keys although more follow.
    pub(crate) async fn read(
        &mut self,
        store: &StoreClient,
        start: &[u8],
        end: &[u8],
        most: i64,
        revision: i64,
    ) -> Result<Page, StoreError> {
        loop {
            let keys = self.keys.min(most);
            let max_bytes = if keys > 1 { MAX_BYTES } else { MAX_MESSAGE_BYTES };
            match store.list_within(start, end, keys, revision, max_bytes).await {
                Err(StoreError::TooLarge(_)) if keys > 1 => {
                    self.keys = (keys / STEP).clamp(1, FIRST_KEYS / 4)
                }
                Err(error) => return Err(error),
                Ok(page) => {
                    let bytes: usize = page.items.iter().map(|stored| stored.value.len()).sum();
                    if let Some(fitting) = (AIMED_BYTES * page.items.len()).checked_div(bytes) {
                        self.keys = (fitting as i64).clamp(1, keys * STEP);
                    }
                    return Ok(page);
                }
            }
        }
    }
}
