//! Lists and changes the kernel's objects.
//!
//! The kernel executes a request inside the system call that sends it, and may wait for a lock there.
//! So requests run on another thread, which the caller can stop waiting for.

#[cfg(test)]
mod tests;

use crate::address::Address;
use crate::change::Change;
use crate::conntrack::Flow;
use crate::link::Link;
use crate::listener;
use crate::message::{AF_INET, AF_INET6, Attributes, Request, family, split};
use crate::neighbour::Neighbour;
use crate::nftables::table_request;
use crate::route::{Route, Rule};
use crate::socket::{Outcome, Rejection, Socket};
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use rustix::io::Errno;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

/// The kernel during one [`call`].
pub struct Kernel {
    /// It can be upgraded for as long as the caller waits.
    caller: Weak<()>,
}

/// Runs `work` on a blocking thread. Once the time is up or the future is dropped, `work` can
/// send no further request.
pub async fn call<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce(&Kernel) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let waiting = Arc::new(());
    let caller = Arc::downgrade(&waiting);
    let task = tokio::task::spawn_blocking(move || work(&Kernel { caller }));
    tokio::time::timeout(timeout, task)
        .await
        .map_err(|_| timed_out())??
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "a netlink request timed out")
}

impl Kernel {
    /// Like [`call`], for code that isn't async.
    pub fn call_blocking<T: Send + 'static>(
        timeout: Duration,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let waiting = Arc::new(());
        let caller = Arc::downgrade(&waiting);
        let (sender, result) = mpsc::sync_channel(1);
        std::thread::Builder::new().spawn(move || sender.send(work(&Self { caller })))?;
        result.recv_timeout(timeout).map_err(|_| timed_out())?
    }

    /// Lists all devices with their addresses.
    pub fn links(&self) -> io::Result<Vec<Link>> {
        let socket = Socket::route()?;
        let mut links = self.dump(&socket, Link::listing(), |header, attributes| {
            Some(Link::decode(header, attributes))
        })?;
        for (index, address) in self.dump(&socket, Address::listing(), Address::decode)? {
            if let Some(link) = links.iter_mut().find(|link| link.index == index) {
                link.addresses.push(address);
            }
        }
        Ok(links)
    }

    /// Lists the IPv4 and IPv6 routes of all tables, or only those of one protocol.
    pub fn routes(&self, protocol: Option<u8>) -> io::Result<Vec<Route>> {
        let socket = Socket::route()?;
        let list = |wanted| {
            self.dump(&socket, Route::listing(wanted, protocol), |header, attributes| {
                let route = Route::decode(header, attributes, &|index| socket.name_of(index))?;
                // A kernel without IPv6 responds with the routes of all other families.
                let has_family = family(route.destination.addr()) == wanted;
                (has_family && protocol.is_none_or(|protocol| route.protocol == protocol)).then_some(route)
            })
        };
        let mut routes = list(AF_INET)?;
        routes.extend(if_supported(list(AF_INET6))?);
        Ok(routes)
    }

    /// Lists the IPv4 rules that select by source. A kernel without policy routing has none.
    pub fn rules(&self) -> io::Result<Vec<Rule>> {
        if_supported(self.dump(&Socket::route()?, Rule::listing(), Rule::decode))
    }

    pub fn neighbours(&self, device: &str) -> io::Result<Vec<Neighbour>> {
        let socket = Socket::route()?;
        let device = socket.index_of(device)?;
        let mut all = Vec::new();
        for listing in Neighbour::listings(device) {
            all.extend(self.dump(&socket, listing, |header, attributes| {
                Neighbour::decode(header, attributes, device)
            })?);
        }
        Ok(all)
    }

    /// Makes the changes in order, and returns the result of each. A rejected change doesn't stop the others.
    pub fn apply_each(&self, changes: &[Change]) -> io::Result<Vec<io::Result<()>>> {
        let socket = Socket::route()?;
        let apply = |change: &Change| match change.encode(&|name| socket.index_of(name)) {
            Ok(request) => self.request(&socket, &request).map(Outcome::checked),
            Err(error) => Ok(Err(error)),
        };
        changes.iter().map(apply).collect()
    }

    /// Like [`Self::apply_each`], but returns the first error, which names its change.
    pub fn apply(&self, changes: &[Change]) -> io::Result<()> {
        for (change, result) in changes.iter().zip(self.apply_each(changes)?) {
            result.map_err(|error| io::Error::new(error.kind(), format!("{change}: {error}")))?;
        }
        Ok(())
    }

    /// Lists the listening TCP sockets. Unlike `/proc/net/tcp`, this doesn't visit every connection.
    pub fn tcp_listeners(&self) -> io::Result<Vec<SocketAddr>> {
        let socket = Socket::diagnostics()?;
        let mut all = Vec::new();
        for family in [AF_INET, AF_INET6] {
            all.extend(self.dump(&socket, listener::listing(family), |header, _| {
                listener::decode(header)
            })?);
        }
        Ok(all)
    }

    /// Lists the selected conntrack entries.
    pub fn flows(&self, selects: &dyn Fn(&Flow) -> bool) -> io::Result<Vec<Flow>> {
        self.dump(&Socket::netfilter()?, Flow::listing(), |[_], entry| {
            Flow::decode(entry).filter(selects)
        })
    }

    /// Deletes the selected conntrack entries. A rejected deletion doesn't stop the others.
    pub fn delete_flows(&self, selects: &dyn Fn(&Flow) -> bool) -> io::Result<()> {
        let socket = Socket::netfilter()?;
        let removals = self.dump(&socket, Flow::listing(), |[[family, ..]], entry| {
            Flow::decode(entry).filter(selects)?;
            Flow::removal(family, entry)
        })?;
        let mut result = Ok(());
        for removal in removals {
            // The flow may have ended meanwhile.
            let outcome = self.request(&socket, &removal.encode(NLM_F_ACK)?)?;
            result = result.and(was_found(outcome).map(drop));
        }
        result
    }

    /// Applies an encoded [`Batch`](crate::nftables::Batch).
    /// After an error, the socket must not be used again.
    pub fn commit(&self, socket: &Socket, batch: &[u8]) -> io::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        self.request(socket, batch)?.checked()
    }

    /// Whether nftables has the IPv4 table of this name. After an error, the socket must not be used again.
    pub fn has_table(&self, socket: &Socket, name: &str) -> io::Result<bool> {
        was_found(self.request(socket, &table_request(name).encode(NLM_F_ACK)?)?)
    }

    fn request(&self, socket: &Socket, request: &[u8]) -> io::Result<Outcome> {
        self.check_caller()?;
        socket.exchange(request, &mut |_| Ok(()))
    }

    /// Repeats the dump until it is consistent.
    fn dump<const N: usize, T>(
        &self,
        socket: &Socket,
        request: Request,
        decode: impl Fn([[u8; 4]; N], Attributes<'_>) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let request = request.encode(NLM_F_DUMP)?;
        loop {
            self.check_caller()?;
            let mut objects = Vec::new();
            let outcome = socket.exchange(&request, &mut |payload| {
                let (header, attributes) = split(payload)?;
                objects.extend(decode(header, attributes));
                Ok(())
            })?;
            if !matches!(outcome, Outcome::Interrupted) {
                return outcome.checked().map(|()| objects);
            }
        }
    }

    fn check_caller(&self) -> io::Result<()> {
        self.caller.upgrade().map(drop).ok_or_else(timed_out)
    }
}

fn was_found(outcome: Outcome) -> io::Result<bool> {
    match outcome {
        Outcome::Rejected(rejection) if rejection.errno == Errno::NOENT => Ok(false),
        outcome => outcome.checked().map(|()| true),
    }
}

fn if_supported<T>(listed: io::Result<Vec<T>>) -> io::Result<Vec<T>> {
    listed.or_else(|error| match Rejection::errno_of(&error) {
        Some(Errno::OPNOTSUPP | Errno::AFNOSUPPORT) => Ok(Vec::new()),
        _ => Err(error),
    })
}
