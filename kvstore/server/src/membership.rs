//! Bootstrapping a cluster, joining one, and changing its members (etcd
//! `server/etcdserver/{bootstrap,cluster_util,server}.go`, `api/membership`).
//!
//! Invariants:
//! - A member takes part in Raft only with an identity that is stored durably in its data directory.
//! - A member with an empty data directory bootstraps a cluster only on two conditions. First, the other
//!   members that it needs for a quorum are also empty, or saw this same directory while it was empty.
//!   Second, no member that may be alive belongs to a cluster without this member. Otherwise this member asks
//!   the leader for admission. So a member that lost its data never votes under its old identity, and never
//!   bootstraps an empty cluster beside one with data.
//! - Members that aren't running may have data nevertheless. So each founding has its own [epoch], and with it
//!   its own cluster id. A member accepts nothing from another founding.
//! - The leader makes one change at a time. A member becomes a voter only when it has caught up, so adding
//!   one never costs the cluster its quorum.
//! - The id of a removed member is never used again.

mod admission;
mod bootstrap;
mod change;
mod changes;
mod epoch;
mod identity_store;
mod joining;
mod packet_loss;
mod peer_health;
mod peer_urls;
mod probe;
mod reachability;
mod reconciler;
mod reconfiguration;
mod recovery;

pub use change::Change;
pub use changes::{Changes, Rules};
pub use identity_store::{IdentityStore, MembershipService, founder};
pub use joining::{bootstrap_or_join, check_replaceable, initial_ids};
pub use packet_loss::avoid_leading_if_lossy;
pub use peer_urls::parse_peer_urls;
pub use probe::probe_peers;
pub use reachability::avoid_leading_if_unreachable;
pub use reconciler::reconcile;
pub use recovery::{force_new_cluster, newest_membership};
