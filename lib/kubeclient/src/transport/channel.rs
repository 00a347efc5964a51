//! A channel holds the connection that one class of requests shares: watches, or all other calls.

use super::connection::Connection;
use parking_lot::Mutex;

#[derive(Default)]
pub(super) struct Channel {
    /// Held while connecting, so that concurrent requests share the new connection.
    pub(super) connecting: tokio::sync::Mutex<()>,
    current: Mutex<Option<Connection>>,
}

impl Channel {
    pub(super) fn usable(&self, generation: u64) -> Option<Connection> {
        let mut current = self.current.lock();
        current.take_if(|connection| !connection.is_usable(generation));
        current.clone()
    }

    pub(super) fn set(&self, connection: Connection) {
        *self.current.lock() = Some(connection);
    }

    /// Stops using the current connection if `matches` returns true for it. Requests in progress continue.
    pub(super) fn drop_if(&self, matches: impl FnOnce(&Connection) -> bool) -> bool {
        self.current
            .lock()
            .take_if(|connection| matches(connection))
            .is_some()
    }
}
