//! The stores that a restore or a quorum reset has replaced.
//!
//! Their servers may still run, with the same CA and outdated objects. So a client names the replaced stores of
//! which it has heard in each request, and a server with one of them responds with 503.

use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::watch;

const HEADER: HeaderName = HeaderName::from_static("trireme-replaced");
/// The oldest IDs are forgotten beyond this number.
const MAX_IDS: usize = 32;

#[derive(Debug, Default)]
pub struct ReplacedStores(watch::Sender<Known>);

#[derive(Debug, Default)]
struct Known {
    /// Oldest first.
    ids: Vec<u64>,
    header: Option<HeaderValue>,
}

impl ReplacedStores {
    pub fn ids(&self) -> Vec<u64> {
        self.0.borrow().ids.clone()
    }

    pub fn add(&self, ids: impl IntoIterator<Item = u64>) {
        self.0.send_if_modified(|known| {
            let before = known.ids.len();
            for id in ids.into_iter().take(MAX_IDS) {
                if !known.ids.contains(&id) {
                    known.ids.push(id);
                }
            }
            if known.ids.len() == before {
                return false;
            }
            known.ids.drain(..known.ids.len().saturating_sub(MAX_IDS));
            let words: Vec<_> = known.ids.iter().map(|id| format!("{id:016x}")).collect();
            known.header = HeaderValue::from_str(&words.join(" ")).ok();
            true
        });
    }

    /// Waits until the IDs differ from `ids`, and returns them.
    pub async fn other_than(&self, ids: &[u64]) -> Vec<u64> {
        // The sender is in `self`, so the channel stays open.
        let _ = self.0.subscribe().wait_for(|known| known.ids != ids).await;
        self.ids()
    }

    pub(crate) fn name_in(&self, request: &mut HeaderMap) {
        if let Some(header) = &self.0.borrow().header {
            request.insert(HEADER, header.clone());
        }
    }

    pub(crate) fn learn_from(&self, response: &HeaderMap) {
        if let Some(words) = response.get(HEADER).and_then(|header| header.to_str().ok()) {
            self.add(
                words
                    .split(' ')
                    .filter_map(|word| u64::from_str_radix(word, 16).ok()),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HEADER, HeaderMap, HeaderValue, ReplacedStores};

    #[test]
    fn a_request_names_all_stores_that_responses_have_named() {
        let stores = ReplacedStores::default();
        let mut request = HeaderMap::new();
        stores.name_in(&mut request);
        assert!(request.is_empty());
        for words in ["0a", "0b 0a"] {
            stores.learn_from(
                &[(HEADER, HeaderValue::from_static(words))]
                    .into_iter()
                    .collect::<HeaderMap>(),
            );
        }
        stores.name_in(&mut request);
        assert_eq!(request[HEADER], "000000000000000a 000000000000000b");
    }
}
