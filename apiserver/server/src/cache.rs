//! Watch caches. Each resource has one, which is fed by one store watch and serves all lists and watches.
//!
//! Invariants:
//! - Only one task writes to a cache. Readers get shared, immutable entries.
//! - All changes up to [`WatchCache::revision`] have been applied and are in every watcher's queue.
//! - Events are delivered once each, in revision order.
//!   A watcher that can't keep up is dropped, and its client resumes from its last resourceVersion.
//! - A stale cache ends the watches of clients, and accepts no new ones until its store watch works again.
//! - An unreadable value is never treated as absent: clients' lists and watches that could contain it fail.
//!   The server's own lookups see its last readable state.
//!
//! Follows apiserver/pkg/storage/cacher (Kubernetes 1.36).

mod entry;
mod event;
mod filter;
mod history;
mod json;
mod message;
mod messages;
mod objects;
mod pool;
mod reflector;
mod registry;
mod source;
mod stored;
mod watch_cache;
mod watchers;

pub(crate) use entry::{Decoding, Entry, NODE_NAME};
pub(crate) use event::{Change, Event, watch_line};
pub(crate) use filter::{EntryPredicate, Filter, LabelPredicate, key_of};
pub(crate) use json::{Form, WITHOUT_MANAGED_FIELDS};
pub(crate) use message::Message;
pub(crate) use messages::Messages;
pub(crate) use registry::Caches;
pub(crate) use stored::{stored_bytes, with_resource_version};
pub(crate) use watch_cache::{Accounting, CacheError, Page, Start, Subscription, WatchCache};
