//! The objects in a bucket. Their names say all that is needed to continue, prune and restore, so
//! there is no index.
//!
//! ```text
//! clusters/CLUSTER.json                      the identity and ancestry of the store's cluster, unencrypted
//! full/CLUSTER-REVISION-TIME-KEYS.backup     a backup, as `trireme backup save` writes it
//! changes/CLUSTER-KEYS/TO-FROM-TIME.changes  the revisions after FROM up to TO, the first of them seen at TIME
//! ```
//!
//! `CLUSTER` is the store's id, which each recovery replaces. `KEYS` is a fingerprint of the cluster's keys,
//! its settings and the passphrase, so changes are never applied to a backup that couldn't read them.

use jiff::Timestamp;
use jiff::civil::DateTime;
use proto::mvccpb::Event;

pub const FULL: &str = "full/";
pub const CLUSTERS: &str = "clusters/";
const TIME: &str = "%Y%m%dT%H%M%SZ";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backup {
    pub cluster: u64,
    pub revision: i64,
    pub time: Timestamp,
    pub keys: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    pub from: i64,
    pub to: i64,
    pub time: Timestamp,
}

/// The content of a segment, before it is compressed and encrypted.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Changes {
    /// The object's name, so that no other can take its place.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub batches: Vec<Batch>,
}

/// Whole revisions, and when the server saw them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    #[prost(int64, tag = "1")]
    pub millisecond: i64,
    #[prost(message, repeated, tag = "2")]
    pub events: Vec<Event>,
}

fn parse_time(text: &str) -> Option<Timestamp> {
    jiff::tz::Offset::UTC
        .to_timestamp(DateTime::strptime(TIME, text).ok()?)
        .ok()
}

/// Returns the first whole second that isn't before this millisecond.
pub fn ceil_to_second(millisecond: i64) -> Timestamp {
    Timestamp::from_second(millisecond.saturating_add(999) / 1000).unwrap_or(Timestamp::MAX)
}

pub fn record_name(store: u64) -> String {
    format!("{CLUSTERS}{store:016x}.json")
}

pub fn parse_record(name: &str) -> Option<u64> {
    let store = u64::from_str_radix(name.strip_suffix(".json")?, 16).ok()?;
    (record_name(store).strip_prefix(CLUSTERS) == Some(name)).then_some(store)
}

pub fn changes_prefix(cluster: u64, keys: u64) -> String {
    format!("changes/{cluster:016x}-{keys:016x}/")
}

/// Returns a text that sorts before the segments that end after `revision`, and after all others.
pub fn after(revision: i64) -> String {
    format!("{:020}", revision.saturating_add(1))
}

impl Backup {
    pub fn name(&self) -> String {
        let Self {
            cluster,
            revision,
            time,
            keys,
        } = self;
        format!(
            "{FULL}{cluster:016x}-{revision:020}-{}-{keys:016x}.backup",
            time.strftime(TIME)
        )
    }

    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_suffix(".backup")?.split('-');
        let backup = Self {
            cluster: u64::from_str_radix(parts.next()?, 16).ok()?,
            revision: parts.next()?.parse().ok()?,
            time: parse_time(parts.next()?)?,
            keys: u64::from_str_radix(parts.next()?, 16).ok()?,
        };
        (backup.name().strip_prefix(FULL) == Some(name)).then_some(backup)
    }

    pub fn changes(&self) -> String {
        changes_prefix(self.cluster, self.keys)
    }
}

impl Segment {
    pub fn name(&self) -> String {
        format!(
            "{:020}-{:020}-{}.changes",
            self.to,
            self.from,
            self.time.strftime(TIME)
        )
    }

    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_suffix(".changes")?.split('-');
        let segment = Self {
            to: parts.next()?.parse().ok()?,
            from: parts.next()?.parse().ok()?,
            time: parse_time(parts.next()?)?,
        };
        (segment.name() == name).then_some(segment)
    }
}

/// Returns the segments that continue `revision` without a gap.
/// They may overlap, as after a change of servers.
pub fn chain(mut revision: i64, segments: &[Segment]) -> Vec<Segment> {
    let mut sorted = segments.to_vec();
    sorted.sort_by_key(|segment| (segment.from, segment.time));
    sorted.retain(|segment| {
        let continues = segment.from <= revision && revision < segment.to;
        if continues {
            revision = segment.to;
        }
        continues
    });
    sorted
}

/// Returns the first and last time of each stretch without a gap. `backups` are in order, and fit `segments`.
pub fn restorable(backups: &[Backup], segments: &[Segment]) -> Vec<(Timestamp, Timestamp)> {
    let mut stretches: Vec<(Timestamp, Timestamp)> = Vec::new();
    let mut reached = 0;
    for backup in backups {
        if let Some((_, to)) = stretches.last_mut().filter(|_| backup.revision <= reached) {
            *to = backup.time.max(*to);
            continue;
        }
        let last = chain(backup.revision, segments).pop();
        reached = last.map_or(backup.revision, |last| last.to);
        stretches.push((
            backup.time,
            last.map_or(backup.time, |last| last.time.max(backup.time)),
        ));
    }
    stretches
}

/// Returns the backups of `cluster` beyond the newest `keep`, each with the revision up to which no kept
/// backup needs its changes.
pub fn expired(all: &[Backup], cluster: u64, keep: usize) -> Vec<(Backup, i64)> {
    let mut own: Vec<_> = all
        .iter()
        .copied()
        .filter(|backup| backup.cluster == cluster)
        .collect();
    own.sort();
    let (old, kept) = own.split_at(own.len().saturating_sub(keep));
    let needed = |old: &Backup| {
        kept.iter()
            .find(|kept| kept.keys == old.keys)
            .map_or(i64::MAX, |kept| kept.revision)
    };
    old.iter().map(|old| (*old, needed(old))).collect()
}

#[cfg(test)]
mod tests {
    use super::{Backup, FULL, Segment, Timestamp, after, chain, expired, restorable};

    const TIME: Timestamp = Timestamp::UNIX_EPOCH;

    #[test]
    fn a_chain_passes_overlaps_and_ends_at_a_gap() {
        let segments =
            [(0, 4), (4, 7), (4, 6), (6, 9), (10, 12)].map(|(from, to)| Segment { from, to, time: TIME });
        assert_eq!(chain(5, &segments), [segments[1], segments[3]]);
        assert_eq!(Segment::parse(&segments[1].name()), Some(segments[1]));
        assert!(segments[0].name() < after(4) && after(4) < segments[2].name());
    }

    #[test]
    fn the_times_between_a_gap_and_the_next_backup_are_not_restorable() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let backups = [1, 2, 7].map(|revision| Backup {
            cluster: 1,
            revision,
            time: at(revision),
            keys: 0,
        });
        let segments = [2, 3, 5, 6, 7, 8].map(|to| Segment {
            from: to - 1,
            to,
            time: at(to),
        });
        assert_eq!(restorable(&backups, &segments), [(at(1), at(3)), (at(7), at(8))]);
    }

    #[test]
    fn only_old_backups_of_this_cluster_expire() {
        let all =
            [(2, 1, 7), (1, 2, 7), (1, 3, 8), (1, 4, 8), (1, 5, 8)].map(|(cluster, revision, keys)| Backup {
                cluster,
                revision,
                time: TIME,
                keys,
            });
        assert_eq!(expired(&all, 1, 2), [(all[1], i64::MAX), (all[2], 4)]);
        let name = all[0].name().replace(FULL, "");
        assert_eq!(Backup::parse(&name), Some(all[0]));
        assert_eq!(Backup::parse(&name.replace(".backup", "-mine.backup")), None);
    }
}
