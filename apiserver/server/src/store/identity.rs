//! Decides which store belongs to this cluster, in case the configured endpoints belong to several.
//!
//! Every etcd response carries a cluster ID. The API server writes that ID into an identity record in the
//! store, so that replicas that start later find it. A restore gives the store a new ID but keeps its data.
//! The record then names the old ID, which distinguishes a restored copy from an unrelated store.
//!
//! - An API server that knows its store uses no other, except a restored copy that has replaced it.
//! - An empty store counts as a new cluster only if a majority of the endpoints respond.
//!   Otherwise the store with the data may just be down.
//! - A disaster recovery writes the identity record itself ([`store_record`]).
//!   That record determines whether running API servers switch to the recovered store.
//!
//! This module does no I/O; [`super::endpoints`] does.

use bytes::Bytes;
use proto::etcdserverpb::PutRequest;

/// The key of the identity record. It is below `/registry/`, because the store's user may be confined to that
/// prefix. No resource uses this path.
pub(super) const KEY: &str = "/registry/trireme/store";
const FORMAT: &str = "v1";
/// The maximum number of cluster IDs in the record.
const LINEAGE: usize = 16;
/// [`ids`] stops at this word, but nodes learn from it which store they must no longer use.
const REPLACES: &str = " replaces ";

/// Builds the identity record for a recovered store with the ID `cluster`. It must be written before that
/// store serves, so that writes of API servers that still expect the former store fail.
///
/// If `is_followed`, the API servers of the store `replaced` switch to the recovered one.
/// All others reject it until they are restarted.
pub fn store_record(cluster: u64, replaced: u64, is_followed: bool) -> PutRequest {
    let lineage = record(cluster, is_followed.then_some(replaced).as_slice());
    let value = format!("{lineage}{REPLACES}{replaced:016x}");
    PutRequest {
        key: KEY.into(),
        value: value.into(),
        ..PutRequest::default()
    }
}

/// Returns the ID of the store that a recovery has replaced with this one.
///
/// The rest of the lineage doesn't count. etcd derives its IDs from its flags, so a later restore may have a former one.
pub(super) fn predecessors(record: &Bytes) -> Option<Bytes> {
    let (_, replaced) = str::from_utf8(record).ok()?.split_once(REPLACES)?;
    Some(record.slice_ref(replaced.as_bytes()))
}

/// Formats the record: the format version, the store's cluster ID, and its IDs before earlier restores.
pub(super) fn record(cluster: u64, before: &[u64]) -> String {
    let ids = std::iter::once(&cluster).chain(before.iter().filter(|id| **id != cluster));
    ids.take(LINEAGE)
        .fold(FORMAT.to_owned(), |text, id| format!("{text} {id:016x}"))
}

/// Parses the cluster IDs of a record, newest first. A record in a later format is read as far as possible.
pub(super) fn ids(record: &[u8]) -> Vec<u64> {
    let text = String::from_utf8_lossy(record);
    let words = text.split_whitespace().skip(1);
    words
        .map_while(|word| u64::from_str_radix(word, 16).ok())
        .collect()
}

/// What one endpoint has reported about its store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ObservedStore {
    pub endpoint: usize,
    pub cluster: u64,
    /// The cluster IDs in the store's identity record. Empty if it has no record.
    pub lineage: Vec<u64>,
    /// Whether the store contains data of a Kubernetes cluster.
    pub used: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Undecided {
    Silent,
    /// Only an empty store with this ID responds, and at least half of the endpoints don't respond.
    Empty(u64),
    /// Only a restored copy responds, and at least half of the endpoints don't respond.
    Copy(u64),
    /// Only stores of other clusters respond.
    Foreign(u64),
}

impl ObservedStore {
    /// Whether the identity record names this store's own cluster ID.
    /// In a freshly restored copy, it names the original's.
    fn is_settled(&self) -> bool {
        self.lineage.first() == Some(&self.cluster)
    }

    fn is_copy(&self) -> bool {
        !self.lineage.is_empty() && !self.is_settled()
    }

    fn descends_from(&self, cluster: u64) -> bool {
        self.cluster != cluster && self.lineage.contains(&cluster)
    }
}

/// Chooses the store to use among those `seen`. `endpoints` is the number of configured endpoints, and
/// `known` is the cluster ID in use so far.
pub(super) fn decide(
    seen: &[ObservedStore],
    endpoints: usize,
    known: Option<u64>,
) -> Result<&ObservedStore, Undecided> {
    let majority_responded = seen.len() * 2 > endpoints;
    if let Some(known) = known {
        if let Some(same) = seen.iter().find(|seen| seen.cluster == known) {
            return Ok(same);
        }
        let heir = seen.iter().find(|seen| seen.descends_from(known));
        return match (heir, seen.first()) {
            (Some(heir), _) if heir.is_settled() || majority_responded => Ok(heir),
            (Some(heir), _) => Err(Undecided::Copy(heir.cluster)),
            (None, Some(other)) => Err(Undecided::Foreign(other.cluster)),
            (None, None) => Err(Undecided::Silent),
        };
    }
    let members = |cluster: u64| seen.iter().filter(|seen| seen.cluster == cluster).count();
    // A store has been replaced if a restored copy of it has an identity record with the copy's
    // own cluster ID.
    let replaced =
        |cluster: u64| (seen.iter()).any(|other| other.is_settled() && other.descends_from(cluster));
    let rank = |seen: &ObservedStore| {
        let kind = match seen {
            seen if replaced(seen.cluster) => 0,
            seen if seen.is_settled() => 4,
            seen if seen.is_copy() => 3,
            seen if seen.used => 2,
            _ => 1,
        };
        (kind, members(seen.cluster), std::cmp::Reverse(seen.endpoint))
    };
    let best = seen
        .iter()
        .max_by_key(|seen| rank(seen))
        .ok_or(Undecided::Silent)?;
    if best.is_settled() || majority_responded || (best.used && !best.is_copy()) {
        Ok(best)
    } else if best.is_copy() {
        Err(Undecided::Copy(best.cluster))
    } else {
        Err(Undecided::Empty(best.cluster))
    }
}

impl std::fmt::Display for Undecided {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Silent => write!(f, "no store endpoint responds"),
            Self::Empty(id) => write!(
                f,
                "cluster {id:016x} is empty, and too few other endpoints respond to conclude that the cluster is new"
            ),
            Self::Copy(id) => write!(
                f,
                "cluster {id:016x} is a restored copy, and too few other endpoints respond to tell that it has replaced \
                 the original; start the API server without the endpoints that are gone for good"
            ),
            Self::Foreign(id) => write!(
                f,
                "only the store of another cluster responds, with the ID {id:016x}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ObservedStore, Undecided, decide, ids, record, store_record};

    fn store(endpoint: usize, cluster: u64, lineage: &[u64], used: bool) -> ObservedStore {
        ObservedStore {
            endpoint,
            cluster,
            lineage: lineage.to_vec(),
            used,
        }
    }

    fn chosen(seen: &[ObservedStore], endpoints: usize, known: Option<u64>) -> Result<u64, Undecided> {
        decide(seen, endpoints, known).map(|seen| seen.cluster)
    }

    #[test]
    fn a_record_is_read_as_it_was_written() {
        assert_eq!(record(10, &[]), "v1 000000000000000a");
        assert_eq!(ids(record(11, &[10, 9]).as_bytes()), [11, 10, 9]);
        assert_eq!(ids(record(10, &[11, 10]).as_bytes()), [10, 11]);
        assert_eq!(ids(b""), [0_u64; 0]);
    }

    #[test]
    fn a_fresh_server_takes_the_store_that_is_in_use_wherever_it_stands_in_the_list() {
        let empty = store(0, 1, &[], false);
        let ours = store(1, 2, &[2], true);
        assert_eq!(chosen(&[empty.clone(), ours.clone()], 2, None), Ok(2));
        // Stores of released versions have no record yet.
        assert_eq!(chosen(&[empty.clone(), store(1, 2, &[], true)], 2, None), Ok(2));
        // If two stores are in use, the one with more members is chosen, then the first one.
        let other = store(0, 3, &[3], true);
        let second = store(2, 2, &[2], true);
        assert_eq!(chosen(&[other.clone(), ours.clone(), second], 3, None), Ok(2));
        assert_eq!(chosen(&[ours, other], 2, None), Ok(3));
    }

    #[test]
    fn an_empty_store_is_founded_in_only_if_most_endpoints_answer() {
        let first = store(0, 1, &[], false);
        assert_eq!(chosen(std::slice::from_ref(&first), 1, None), Ok(1));
        assert_eq!(
            chosen(std::slice::from_ref(&first), 2, None),
            Err(Undecided::Empty(1))
        );
        let second = store(1, 1, &[], false);
        assert_eq!(chosen(&[first.clone(), second], 3, None), Ok(1));
        // Two new stores: all replicas take the first.
        assert_eq!(chosen(&[store(1, 2, &[], false), first], 2, None), Ok(1));
        assert_eq!(chosen(&[], 1, None), Err(Undecided::Silent));
    }

    #[test]
    fn a_known_store_is_never_left_for_a_stranger() {
        let other = store(1, 2, &[2], true);
        assert_eq!(
            chosen(std::slice::from_ref(&other), 2, Some(1)),
            Err(Undecided::Foreign(2))
        );
        assert_eq!(
            chosen(std::slice::from_ref(&other), 1, Some(1)),
            Err(Undecided::Foreign(2))
        );
        assert_eq!(chosen(&[other, store(0, 1, &[], true)], 2, Some(1)), Ok(1));
        assert_eq!(chosen(&[], 2, Some(1)), Err(Undecided::Silent));
    }

    #[test]
    fn a_recovery_decides_whether_the_former_api_servers_follow() {
        let recovered = |is_followed| [store(2, 2, &ids(&store_record(2, 1, is_followed).value), true)];
        assert_eq!(chosen(&recovered(true), 3, Some(1)), Ok(2));
        assert_eq!(chosen(&recovered(false), 3, Some(1)), Err(Undecided::Foreign(2)));
        assert_eq!(chosen(&recovered(false), 3, Some(2)), Ok(2));
    }

    #[test]
    fn a_restored_store_replaces_the_original_once_that_is_gone() {
        let original = store(0, 1, &[1], true);
        let copy = store(1, 2, &[1], true);
        for known in [None, Some(1)] {
            // The copy was restored in place, or beside an original that runs or may just be down.
            assert_eq!(chosen(std::slice::from_ref(&copy), 1, known), Ok(2));
            assert_eq!(chosen(&[copy.clone(), original.clone()], 2, known), Ok(1));
            assert_eq!(
                chosen(std::slice::from_ref(&copy), 2, known),
                Err(Undecided::Copy(2))
            );
        }
        // Once it is in use, it stays the chosen one, even if the original returns.
        let settled = store(1, 2, &[2, 1], true);
        assert_eq!(chosen(&[original, settled], 2, None), Ok(2));
    }
}
