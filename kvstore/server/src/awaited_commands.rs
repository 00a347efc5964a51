//! Lets requests wait until a command that was forwarded to the leader is applied on this member.
//!
//! Whatever happens to the leader, a committed command is eventually applied here, and its result
//! is then known (etcd `pkg/wait` and its request ids). While no request waits, applying a
//! command only costs an atomic load.

use crate::reply::Reply;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::oneshot;

/// The waiting requests, indexed by the random number that identifies their command.
#[derive(Default)]
pub struct AwaitedCommands {
    count: AtomicUsize,
    waiting: Mutex<BTreeMap<u64, oneshot::Sender<Reply>>>,
}

/// One request's wait for its command. Dropping it ends the wait.
pub struct Awaited<'a> {
    commands: &'a AwaitedCommands,
    number: u64,
    applied: oneshot::Receiver<Reply>,
}

impl AwaitedCommands {
    /// Registers a wait for command `number`. Call it before sending the command.
    /// Numbers in use must be unique.
    pub fn expect(&self, number: u64) -> Awaited<'_> {
        let (waiting, applied) = oneshot::channel();
        let mut all = self.waiting.lock();
        all.insert(number, waiting);
        self.count.store(all.len(), Ordering::Release);
        drop(all);
        Awaited {
            commands: self,
            number,
            applied,
        }
    }

    /// Reports that command `number` has been applied and its result can be read.
    pub fn applied(&self, number: u64, reply: Reply) {
        if self.count.load(Ordering::Acquire) == 0 {
            return;
        }
        if let Some(waiting) = self.remove(number) {
            // The waiter may be gone.
            let _ = waiting.send(reply);
        }
    }

    fn remove(&self, number: u64) -> Option<oneshot::Sender<Reply>> {
        let mut all = self.waiting.lock();
        let removed = all.remove(&number);
        self.count.store(all.len(), Ordering::Release);
        removed
    }
}

impl Awaited<'_> {
    /// Returns when the command has been applied here, which may be never.
    pub async fn reply(&mut self) -> Reply {
        match (&mut self.applied).await {
            Ok(reply) => reply,
            // Another task has since registered the same command number, so this waiter will
            // never get a reply.
            Err(_) => std::future::pending().await,
        }
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.commands.remove(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::AwaitedCommands;
    use futures::FutureExt as _;
    use kvstore_core::Response;

    #[test]
    fn each_waits_for_its_own_command_until_it_goes_away() {
        let commands = AwaitedCommands::default();
        let mut first = commands.expect(1);
        let mut second = commands.expect(2);
        commands.applied(2, Ok(Response::Done));
        commands.applied(3, Ok(Response::Done));
        assert_eq!(first.reply().now_or_never(), None);
        assert_eq!(second.reply().now_or_never(), Some(Ok(Response::Done)));
        drop((first, second));
        assert!(commands.waiting.lock().is_empty());
    }
}
