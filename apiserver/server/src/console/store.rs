//! The health of the store for the console, and for `trireme status` on machines without the store's keys.

use crate::state::State;
use crate::store_health::{judge, observe};
use serde_json::{Value, json};

/// Only this API server's endpoints are asked, so the answer also tells which ones it uses.
pub(crate) async fn members(state: &State) -> Value {
    json!(judge(&observe(state.store.members(), |_| None).await))
}
