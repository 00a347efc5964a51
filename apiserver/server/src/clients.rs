//! Divides the memory and the CPU time of requests among clients, and names them to the process's budget
//! of descriptors.
//!
//! - A client is a user, or all service accounts of a namespace, because a tenant can create more of those.
//!   Administrators and the cluster's components have no limit.
//! - A client may hold twice as much as is still free. So the largest one is refused first.
//! - A connection belongs to the client of its first authenticated request.
//!   Until then, newer connections can displace it. Refusing the newer ones would lock everybody out.

#[cfg(test)]
mod tests;

use crate::config::Budgets;
use crate::permits;
use crate::user::UserInfo;
use apiserver_core::ApiError;
use apiserver_core::routes::Verb;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use support::{CpuShare, ExtraDescriptor, ShareUsed, Slot};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

const TIMES_FREE: u64 = 2;
/// A client's reads work on large objects of this size in all at a time, and so do its writes.
/// Each has several decoded copies.
const WORK_BYTES: usize = 2 << 20;
/// That work gets this part of the server's threads.
const WORK_SHARE: f64 = 0.125;
/// Smaller objects are left to priority and fairness.
pub(crate) const LARGE_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Load {
    bytes: u64,
}

pub(crate) struct Clients {
    capacity: Load,
    max_strangers: usize,
    held: Mutex<Load>,
    by_name: Mutex<BTreeMap<String, Weak<Client>>>,
    strangers: Mutex<Strangers>,
}

/// The connections without a client, in the order of their arrival.
#[derive(Default)]
struct Strangers {
    arrivals: u64,
    hang_ups: BTreeMap<u64, CancellationToken>,
}

/// Handlers find the client in the request's extensions, unless it has no limit.
pub(crate) struct Client {
    all: Arc<Clients>,
    name: String,
    held: Mutex<Load>,
    /// Reads don't queue behind writes, because the webhook of a write may be the reader.
    reads: Work,
    writes: Work,
    encoding: Semaphore,
    store_list: Semaphore,
}

/// The limits of work on large objects.
struct Work {
    memory: Arc<Semaphore>,
    cpu: CpuShare,
}

/// A load that counts against a client until this value is dropped.
pub(crate) struct Claim {
    client: Arc<Client>,
    load: Load,
}

/// Lives as long as a connection's socket, also after an upgrade.
pub(crate) struct Connection {
    all: Arc<Clients>,
    arrival: u64,
    slot: Slot,
    /// `None` until the first authenticated request.
    claims: Mutex<Option<Vec<Claim>>>,
}

impl Load {
    const CONNECTION: Self = Self::memory(96 << 10);
    pub(crate) const WATCH: Self = Self::memory(24 << 10);
    /// A request's state, and the part of its body that needs no claim.
    pub(crate) const UPLOAD: Self = Self::memory(48 << 10);
    /// A log, an exec session or another proxied request, with its connection to the backend.
    pub(crate) const SESSION: Self = Self::memory(256 << 10);

    pub(crate) const fn memory(bytes: usize) -> Self {
        Self { bytes: bytes as u64 }
    }

    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
        }
    }

    fn without(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

impl Clients {
    pub(crate) fn new(budgets: Budgets) -> Arc<Self> {
        let strangers = budgets.memory_bytes / 8 / Load::CONNECTION.bytes;
        Arc::new(Self {
            capacity: Load {
                bytes: budgets.memory_bytes / 4,
            },
            max_strangers: usize::try_from(strangers).unwrap_or(usize::MAX),
            held: Mutex::default(),
            by_name: Mutex::default(),
            strangers: Mutex::default(),
        })
    }

    /// How many sockets of a listener may be in their TLS handshake.
    pub(crate) fn max_handshakes(&self) -> usize {
        self.max_strangers / 2
    }

    /// Registers a new connection, which `hang_up` closes.
    pub(crate) fn accept(self: &Arc<Self>, slot: Slot, hang_up: CancellationToken) -> Arc<Connection> {
        let mut strangers = self.strangers.lock();
        if strangers.hang_ups.len() >= self.max_strangers
            && let Some((_, oldest)) = strangers.hang_ups.pop_first()
        {
            oldest.cancel();
        }
        strangers.arrivals += 1;
        let arrival = strangers.arrivals;
        strangers.hang_ups.insert(arrival, hang_up);
        Arc::new(Connection {
            all: Arc::clone(self),
            arrival,
            slot,
            claims: Mutex::default(),
        })
    }

    fn client(self: &Arc<Self>, user: &UserInfo) -> Option<Arc<Client>> {
        if user.is_component() || user.in_group("system:masters") {
            return None;
        }
        let name = user.party();
        let mut by_name = self.by_name.lock();
        by_name.get(name).and_then(Weak::upgrade).or_else(|| {
            let threads = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
            let work = || Work {
                memory: Arc::new(Semaphore::new(WORK_BYTES)),
                cpu: CpuShare::new(WORK_SHARE * threads as f64),
            };
            let client = Arc::new(Client {
                all: Arc::clone(self),
                name: name.to_owned(),
                held: Mutex::default(),
                reads: work(),
                writes: work(),
                encoding: Semaphore::new(1),
                store_list: Semaphore::new(1),
            });
            by_name.insert(name.to_owned(), Arc::downgrade(&client));
            Some(client)
        })
    }
}

impl Connection {
    /// Returns the client of a request by `user`, or `None` if it has no limit.
    ///
    /// # Errors
    /// 429 if the connection is new and its client may not have another one.
    pub(crate) fn identify(&self, user: &UserInfo) -> Result<Option<Arc<Client>>, ApiError> {
        let client = self.all.client(user);
        let mut claims = self.claims.lock();
        if claims.is_none() && !user.in_group("system:unauthenticated") {
            *claims = Some(match &client {
                Some(client) => {
                    let claim = client.claim(Load::CONNECTION)?;
                    self.slot
                        .assign_to_tenant(&client.name)
                        .map_err(|ShareUsed| share_used())?;
                    vec![claim]
                }
                None => {
                    self.slot.assign_to_client(&user.username);
                    Vec::new()
                }
            });
            self.all.strangers.lock().hang_ups.remove(&self.arrival);
        }
        Ok(client)
    }

    /// Counts the connection to the backend of a log, an exec session or another proxied request.
    ///
    /// # Errors
    /// 429 if the client may not have another descriptor.
    pub(crate) fn open_session(&self) -> Result<ExtraDescriptor, ApiError> {
        self.slot.extend().map_err(|ShareUsed| share_used())
    }

    /// Keeps the claim of a request that has upgraded the connection.
    pub(crate) fn keep(&self, claim: Claim) {
        self.claims.lock().get_or_insert_default().push(claim);
    }
}

impl Client {
    pub(crate) fn from_extensions(extensions: &http::Extensions) -> Option<Arc<Self>> {
        extensions.get().cloned()
    }

    /// # Errors
    /// 429 if the client would hold more than its share.
    pub(crate) fn claim(self: &Arc<Self>, load: Load) -> Result<Claim, ApiError> {
        let mut claim = Claim {
            client: Arc::clone(self),
            load: Load::default(),
        };
        claim.grow(load)?;
        Ok(claim)
    }

    /// Runs `work` on an object of this size, once the client has the memory and the CPU time for it.
    pub(crate) async fn work_on<F: Future + Unpin>(&self, verb: Verb, bytes: usize, work: F) -> F::Output {
        if bytes < LARGE_BYTES {
            return work.await;
        }
        let Work { memory, cpu } = match verb {
            Verb::Get | Verb::List | Verb::Watch => &self.reads,
            _ => &self.writes,
        };
        if let Ok(permit) = Arc::clone(memory)
            .acquire_many_owned(bytes.min(WORK_BYTES) as u32)
            .await
        {
            permits::hold_work(permit, bytes);
        }
        cpu.run(work).await
    }

    /// Waits until no other list of the client reads from the store.
    pub(crate) async fn list_from_store(&self) -> Option<SemaphorePermit<'_>> {
        self.store_list.acquire().await.ok()
    }

    /// Lets other tasks run before a response encodes its next chunk.
    /// The client's responses do that one after the other, so a thousand of them get no more turns than one.
    pub(crate) async fn give_way(&self) {
        let _turn = self.encoding.acquire().await;
        tokio::task::yield_now().await;
    }
}

impl Claim {
    /// # Errors
    /// As [`Client::claim`].
    pub(crate) fn grow(&mut self, more: Load) -> Result<(), ApiError> {
        let mut total = self.client.all.held.lock();
        let mut own = self.client.held.lock();
        let wanted = own.and(more);
        let free = self.client.all.capacity.without(total.and(more));
        if more.bytes > 0 && wanted.bytes / TIMES_FREE >= free.bytes {
            return Err(share_used());
        }
        (*total, *own, self.load) = (total.and(more), wanted, self.load.and(more));
        Ok(())
    }
}

fn share_used() -> ApiError {
    let message =
        "This user has too many connections, watches, sessions or large requests, please close some.";
    ApiError::too_many_requests(message, 1)
}

impl Drop for Claim {
    fn drop(&mut self) {
        for held in [&self.client.all.held, &self.client.held] {
            let mut held = held.lock();
            *held = held.without(self.load);
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let mut by_name = self.all.by_name.lock();
        // A new request may have replaced the entry already.
        if by_name
            .get(&self.name)
            .is_some_and(|client| client.strong_count() == 0)
        {
            by_name.remove(&self.name);
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.all.strangers.lock().hang_ups.remove(&self.arrival);
    }
}
