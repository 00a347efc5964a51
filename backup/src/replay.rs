//! Rebuilds the state of a given time from a bucket: a full backup, and the changes after it.

use crate::archive::Contents;
use crate::bucket::{Bucket, Connection};
use crate::catalog;
use crate::layout::{self, Backup, Changes, Segment};
use crate::lineage::{self, Period};
use crate::sealed::Keyring;
use crate::settings::MAX_CLOCK_SKEW;
use anyhow::{Context as _, bail, ensure};
use flate2::read::GzDecoder;
use futures::StreamExt as _;
use jiff::{SignedDuration, Timestamp};
use prost::Message as _;
use proto::mvccpb::Event;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use trireme_formats::backup_policy::S3;
use trireme_formats::identity::{ClusterId, Identity};
use trireme_host::files;

pub const MAX_SEGMENT_BYTES: u64 = 256 << 20;
const DOWNLOADS: usize = 8;
/// The time to live of leases that were granted after the full backup. Events have the longest, an hour.
const LEASE_SECONDS: i64 = 3600;
/// A running cluster changes more often than this.
const MAX_CHANGE_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

/// What a restore asks for.
#[derive(Clone, Copy)]
pub struct Wanted {
    pub at: Option<Timestamp>,
    /// The id of a cluster, or of one of its stores.
    pub cluster: Option<u64>,
}

/// Returns the wanted store's last backup, and the segments after it, up to the wanted time.
async fn find(bucket: &Bucket, wanted: Wanted, passphrase: &[u8]) -> anyhow::Result<(Backup, Vec<Segment>)> {
    let mut catalog = catalog::read(bucket).await?;
    catalog.retain(|_, writer| !writer.backups.is_empty());
    if let Some(store) = wanted.cluster.filter(|id| catalog.contains_key(id)) {
        catalog.retain(|other, _| *other == store);
    } else if wanted.cluster.is_some() || catalog.len() > 1 {
        catalog::identify(bucket, &mut catalog, passphrase).await;
        catalog.retain(|_, writer| {
            wanted.cluster.is_none()
                || wanted.cluster == writer.identity.as_ref().map(|identity| identity.id.0)
        });
    }
    let at = wanted.at.unwrap_or(Timestamp::MAX);
    let mut periods = Vec::new();
    let mut states = BTreeMap::new();
    for (store, writer) in catalog {
        let times = || writer.backups.iter().map(|backup| backup.time);
        let (Some(from), Some(mut to)) = (times().min(), times().max()) else {
            continue;
        };
        if let Some(backup) = writer.backups.iter().rfind(|backup| backup.time <= at) {
            let mut segments = catalog::segments(bucket, backup, backup.revision).await?;
            segments.retain(|segment| segment.time <= at);
            to = segments
                .iter()
                .map(|segment| segment.time)
                .fold(backup.time, Ord::max);
            states.insert(store, (*backup, segments));
        }
        periods.push(Period {
            cluster: writer.identity,
            store,
            from,
            to,
        });
    }
    let missing = || {
        format!(
            "{} has no such backup; `trireme backup list` shows what it has",
            bucket.url
        )
    };
    let oldest = periods
        .iter()
        .map(|period| period.from)
        .min()
        .with_context(missing)?;
    ensure!(
        oldest <= at,
        "the oldest backup in {} is from {oldest}",
        bucket.url
    );
    states
        .remove(&lineage::choose(&periods, at)?)
        .with_context(missing)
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

/// The stores whose writes are of interest.
#[derive(Clone, Copy)]
pub enum Writers<'a> {
    /// Those of this cluster, and those without a record.
    Cluster(ClusterId),
    /// Those of the same cluster that come from another restore than this one.
    Besides(&'a Identity),
}

impl Writers<'_> {
    fn include(self, writer: Option<&Identity>) -> bool {
        match self {
            Self::Cluster(id) => writer.is_none_or(|writer| writer.id == id),
            Self::Besides(own) => writer.is_some_and(|writer| writer.id == own.id && writer != own),
        }
    }
}

/// Whether one of the `writers` is shipping its changes to the prefix.
/// It watches for a few seconds, and writes nothing.
pub async fn is_being_written(
    s3: &S3,
    connection: &Connection,
    writers: Writers<'_>,
) -> anyhow::Result<bool> {
    let bucket = Bucket::open(s3, connection).await?;
    let before = ends(&bucket, writers).await?;
    if before
        .iter()
        .all(|(_, time)| *time < Timestamp::now() - MAX_CLOCK_SKEW)
    {
        return Ok(false);
    }
    let deadline = Instant::now() + MAX_CHANGE_INTERVAL.unsigned_abs();
    while Instant::now() < deadline {
        sleep(Duration::from_secs(2)).await;
        if ends(&bucket, writers).await? != before {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the last revision of each of the `writers`, and its time.
async fn ends(bucket: &Bucket, writers: Writers<'_>) -> anyhow::Result<Vec<(i64, Timestamp)>> {
    let mut catalog = catalog::read(bucket).await?;
    catalog.retain(|_, writer| writers.include(writer.identity.as_ref()));
    let mut ends = Vec::new();
    for backup in catalog.values().filter_map(|writer| writer.backups.last()) {
        let last = catalog::segments(bucket, backup, backup.revision).await?.pop();
        ends.push(last.map_or((backup.revision, backup.time), |last| (last.to, last.time)));
    }
    Ok(ends)
}

/// Downloads the wanted state, and writes its store to `snapshot`.
/// `spool` is a free name for temporary files.
///
/// # Errors
/// Fails if the bucket can't be read, or an object that is needed is missing or damaged.
pub async fn rebuild(
    bucket: &Bucket,
    wanted: Wanted,
    passphrase: &[u8],
    snapshot: &File,
    spool: &Path,
) -> anyhow::Result<Contents> {
    ensure!(
        wanted.at.is_none_or(|at| at <= Timestamp::now()),
        "--at is in the future"
    );
    let (backup, segments) = find(bucket, wanted, passphrase).await?;
    let sealed = files::nameless(spool)?;
    let base = files::nameless(spool)?;
    bucket.download(&backup.name(), &sealed).await?;
    let unpacked = Contents::read(sealed, passphrase, &mut &base);
    let rekeyed = rekeyed(&catalog::backups(bucket).await?, &backup);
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
            "WARNING: the passphrase, the cluster's keys or the servers' settings were changed at {time}, after this state"
        );
    }

    let chain = layout::chain(backup.revision, &segments);
    let names = chain.iter().map(|segment| backup.changes() + &segment.name());
    let downloads = futures::stream::iter(names)
        .map(|name| async move { (bucket.get(&name, MAX_SEGMENT_BYTES).await, name) });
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
            let time = layout::ceil_to_second(batch.millisecond);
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

pub fn open(keyring: &mut Keyring, sealed: &[u8], name: &str) -> anyhow::Result<Changes> {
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
    use super::*;

    #[tokio::test]
    async fn a_prefix_is_being_written_if_objects_appear() {
        let mock = test_s3::S3::on_loopback();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, test_s3::S3::CREDENTIALS).unwrap();
        let s3 = S3 {
            url: "s3://b".to_owned(),
            endpoint: Some(mock.endpoint.clone()),
            credentials_file: Some(file.path().to_owned()),
            ..S3::default()
        };
        let connection = Connection::read(&s3).unwrap();
        let add = |revision, time| {
            let backup = Backup {
                cluster: 1,
                revision,
                time,
                keys: 0,
            };
            mock.objects().insert(format!("b/{}", backup.name()), Vec::new());
        };
        add(1, Timestamp::UNIX_EPOCH);
        assert!(
            !is_being_written(&s3, &connection, Writers::Cluster(ClusterId(7)))
                .await
                .unwrap()
        );
        let shipping = async {
            for revision in 2..i64::MAX {
                add(revision, Timestamp::now());
                sleep(Duration::from_millis(500)).await;
            }
        };
        tokio::select! {
            () = shipping => unreachable!(),
            found = is_being_written(&s3, &connection, Writers::Cluster(ClusterId(7))) => assert!(found.unwrap()),
        }
    }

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
    fn a_former_server_watches_for_its_successor_alone() {
        use trireme_formats::identity::Relation;
        let own = Identity {
            id: ClusterId(7),
            ancestors: Vec::new(),
        };
        let [successor, copy] = [Relation::Successor, Relation::Copy].map(|relation| {
            own.restored(
                relation,
                Some(1),
                Timestamp::UNIX_EPOCH,
                &support::Random::from_os(),
            )
        });
        let found = [Some(&successor), Some(&copy), Some(&own), None]
            .map(|writer| Writers::Besides(&own).include(writer));
        assert_eq!(found, [true, false, false, false]);
    }
}
