//! The health of the store for the console, and for `trireme status` on machines without the store's keys.

use crate::state::State;
use crate::store_health::{evaluate, observe};
use jsontree::{Value, json};

/// Reports the health of the store's members. Only this API server's endpoints are queried, so the report
/// also shows which members this API server uses.
pub(crate) async fn members(state: &State) -> Value {
    json!(evaluate(&observe(state.store.members(), |_| None).await))
}
