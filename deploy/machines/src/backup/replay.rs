//! Rebuilds the state of a given time from a bucket: a full backup, and the changes after it.

use super::archive::Contents;
use super::bucket::{Bucket, Connection};
use super::layout::{self, Backup, Changes, Segment};
use super::sealed::Keyring;
use super::shipping::{backups, segments};
use anyhow::{Context as _, bail, ensure};
use flate2::read::GzDecoder;
use futures::StreamExt as _;
use jiff::{SignedDuration, Timestamp};
use prost::Message as _;
use proto::mvccpb::Event;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::path::Path;
use trireme_config::config_file::cluster::backups::S3;
use trireme_host::files;

const LARGEST_SEGMENT: usize = 256 << 20;
const DOWNLOADS: usize = 8;
/// The time to live of leases that were granted after the full backup. Events have the longest, an hour.
const LEASE_SECONDS: i64 = 3600;
/// A running cluster changes more often than this.
const MAX_CHANGE_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

/// What a restore asks for.
#[derive(Clone, Copy)]
pub struct Wanted {
    pub at: Option<Timestamp>,
    pub cluster: Option<u64>,
}

/// What one cluster has in the bucket, up to the wanted time.
struct Candidate {
    first: Timestamp,
    backup: Backup,
    segments: Vec<Segment>,
}

impl Candidate {
    fn last(&self) -> Timestamp {
        self.segments
            .iter()
            .map(|segment| segment.time)
            .fold(self.backup.time, Ord::max)
    }
}

/// Returns the cluster that wrote last. If another one wrote during its life, one is a copy, and only the
/// user knows which.
fn choose(mut candidates: Vec<Candidate>) -> anyhow::Result<Candidate> {
    candidates.sort_by_key(Candidate::last);
    let lines = candidates.iter().map(|candidate| {
        format!(
            "\n  {:016x}: {} to {}",
            candidate.backup.cluster,
            candidate.first,
            candidate.last()
        )
    });
    let lines: String = lines.collect();
    let chosen = candidates.pop().context("there is no backup")?;
    ensure!(
        candidates.iter().all(|other| other.last() < chosen.first),
        "several clusters wrote there at the same time; choose one with --cluster-id:{lines}"
    );
    Ok(chosen)
}

async fn find(bucket: &Bucket, wanted: Wanted) -> anyhow::Result<Candidate> {
    let mut all = backups(bucket).await?;
    all.retain(|backup| wanted.cluster.is_none_or(|cluster| cluster == backup.cluster));
    let oldest = all.iter().map(|backup| backup.time).min();
    let oldest = oldest.with_context(|| format!("{} has no such backup", bucket.url))?;
    let at = wanted.at.unwrap_or(Timestamp::MAX);
    ensure!(
        oldest <= at,
        "the oldest backup in {} is from {oldest}",
        bucket.url
    );
    all.retain(|backup| backup.time <= at);
    let mut candidates = Vec::new();
    for cluster in BTreeSet::from_iter(all.iter().map(|backup| backup.cluster)) {
        let own = || {
            all.iter()
                .copied()
                .filter(move |backup| backup.cluster == cluster)
        };
        let (Some(first), Some(backup)) = (own().min(), own().max()) else {
            continue;
        };
        let mut segments = segments(bucket, &backup, backup.revision).await?;
        segments.retain(|segment| segment.time <= at);
        candidates.push(Candidate {
            first: first.time,
            backup,
            segments,
        });
    }
    choose(candidates)
}

/// Returns the time of the cluster's first backup after `backup` that has another passphrase,
/// other keys or other settings.
fn rekeyed(all: &[Backup], backup: &Backup) -> Option<Timestamp> {
    let later = all
        .iter()
        .filter(|other| other.cluster == backup.cluster && *other > backup);
    later
        .filter(|other| other.keys != backup.keys)
        .map(|other| other.time)
        .min()
}

/// Downloads the wanted state, and writes its store to `snapshot`.
/// `spool` is a free name for temporary files.
///
/// # Errors
/// Fails if the bucket can't be read, or an object that is needed is missing or damaged.
pub async fn fetch(
    s3: &S3,
    wanted: Wanted,
    passphrase: &[u8],
    snapshot: &File,
    spool: &Path,
) -> anyhow::Result<Contents> {
    ensure!(
        wanted.at.is_none_or(|at| at <= Timestamp::now()),
        "--at is in the future"
    );
    let bucket = Bucket::new(s3, &Connection::read(s3)?)?;
    let Candidate { backup, segments, .. } = find(&bucket, wanted).await?;
    let mut sealed = files::nameless(spool)?;
    let base = files::nameless(spool)?;
    bucket.download(&backup.name(), &mut sealed).await?;
    sealed.rewind()?;
    let unpacked = Contents::read(sealed, passphrase, &mut &base);
    let rekeyed = rekeyed(&backups(&bucket).await?, &backup);
    let mut contents = unpacked.with_context(|| {
        let hint = rekeyed.map(|time| format!(", which may need the passphrase from before {time}"));
        format!(
            "failed to open {}/{}{}",
            bucket.url,
            backup.name(),
            hint.unwrap_or_default()
        )
    })?;
    if let Some(time) = rekeyed {
        eprintln!(
            "WARNING: the passphrase, the cluster's keys or the servers' settings were changed at {time}. The restored cluster \
             has the former ones, also for its backups"
        );
    }

    let chain = layout::chain(backup.revision, &segments);
    let bucket = &bucket;
    let names = chain.iter().map(|segment| backup.changes() + &segment.name());
    let downloads = futures::stream::iter(names)
        .map(|name| async move { (bucket.get(&name, LARGEST_SEGMENT).await, name) });
    let mut downloads = downloads.buffered(DOWNLOADS);
    let mut events = BufWriter::new(files::nameless(spool)?);
    let mut keyring = Keyring::new(passphrase);
    let mut revision = backup.revision;
    let mut reached = backup.time;
    'segments: while let Some((sealed, name)) = downloads.next().await {
        let changes = open(&mut keyring, &sealed?, &name).with_context(|| {
            format!(
                "{}/{name} is damaged; --at {reached} restores the state before it",
                bucket.url
            )
        })?;
        for batch in changes.batches {
            let time = layout::second_of(batch.millisecond);
            if wanted.at.is_some_and(|at| time > at) {
                break 'segments;
            }
            let known = revision;
            for event in batch.events {
                let own = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
                if own > known {
                    events.write_all(&u32::try_from(event.encoded_len())?.to_be_bytes())?;
                    events.write_all(&event.encode_to_vec())?;
                    (revision, reached) = (own, reached.max(time));
                }
            }
        }
    }
    let end = chain.last().map_or(backup.revision, |segment| segment.to);
    if segments.iter().any(|segment| segment.to > end) {
        bail!(
            "{} lacks the changes after {reached}; --at {reached} restores that state",
            bucket.url
        );
    }
    if wanted
        .at
        .is_some_and(|at| at.duration_since(reached) > MAX_CHANGE_INTERVAL)
    {
        eprintln!("WARNING: the bucket has no changes between {reached} and the time that you asked for");
    }
    let mut events = events.into_inner().map_err(|error| error.into_error())?;
    events.rewind()?;
    let mut events = BufReader::new(events);
    let mut events = std::iter::from_fn(|| next_event(&mut events).transpose());
    kvstore_backup_cli::extend(base, snapshot, &mut events, LEASE_SECONDS)?;
    contents.about.time = reached.to_string();
    Ok(contents)
}

fn open(keyring: &mut Keyring, sealed: &[u8], name: &str) -> anyhow::Result<Changes> {
    let mut plain = Vec::new();
    GzDecoder::new(keyring.opener(sealed)?).read_to_end(&mut plain)?;
    let changes = Changes::decode(&plain[..])?;
    ensure!(changes.name == name, "it was written as {}", changes.name);
    Ok(changes)
}

fn next_event(events: &mut BufReader<File>) -> std::io::Result<Option<Event>> {
    if events.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; 4];
    events.read_exact(&mut length)?;
    let mut event = vec![0; u32::from_be_bytes(length) as usize];
    events.read_exact(&mut event)?;
    Event::decode(&event[..]).map(Some).map_err(std::io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::{Backup, Candidate, Timestamp, choose, rekeyed};

    #[test]
    fn only_a_later_change_of_this_clusters_keys_counts() {
        let all =
            [(1, 1, 6), (1, 2, 7), (1, 3, 7), (2, 4, 9), (1, 5, 8)].map(|(cluster, revision, keys)| Backup {
                cluster,
                revision,
                time: Timestamp::from_second(revision).expect("a time"),
                keys,
            });
        assert_eq!(
            (rekeyed(&all, &all[1]), rekeyed(&all, &all[4])),
            (Some(all[4].time), None)
        );
    }

    #[test]
    fn a_successor_is_chosen_but_a_copy_is_not() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let life = |cluster, first, last| Candidate {
            first: at(first),
            backup: Backup {
                cluster,
                revision: 1,
                time: at(last),
                keys: 0,
            },
            segments: Vec::new(),
        };
        let chosen = |lives: [Candidate; 2]| choose(lives.into()).ok().map(|chosen| chosen.backup.cluster);
        assert_eq!(chosen([life(1, 60, 90), life(2, 0, 50)]), Some(1));
        assert_eq!(chosen([life(1, 40, 90), life(2, 0, 50)]), None);
    }
}
