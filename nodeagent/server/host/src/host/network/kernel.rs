//! Lists and changes the machine's devices, addresses and routes over netlink.

use super::tools::TIMEOUT;
use netlink::{Change, Kernel, Route, call};
use nodeagent_core::{Links, ROUTE_PROTOCOL};
use std::io;

pub(crate) async fn links() -> io::Result<Links> {
    call(TIMEOUT, Kernel::links).await.map(Links)
}

pub(super) async fn own_routes() -> io::Result<Vec<Route>> {
    call(TIMEOUT, |kernel| kernel.routes(Some(ROUTE_PROTOCOL))).await
}

/// Returns the first error. A rejected change doesn't stop the others.
pub(super) async fn apply(changes: Vec<Change>) -> io::Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    call(TIMEOUT, move |kernel| kernel.apply(&changes)).await
}

/// Returns the result of each change.
pub(super) async fn apply_each(changes: Vec<Change>) -> io::Result<Vec<io::Result<()>>> {
    call(TIMEOUT, move |kernel| kernel.apply_each(&changes)).await
}
