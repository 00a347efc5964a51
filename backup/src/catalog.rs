//! Reads which stores have written to a prefix, and to which clusters they belong.

use crate::archive::Contents;
use crate::bucket::Bucket;
use crate::inspect::{Inventory, codec, inspect};
use crate::layout::{self, Backup, CLUSTERS, FULL, Segment};
use crate::scratch;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Seek as _;
use trireme_formats::identity::Identity;

const MAX_RECORD_BYTES: u64 = 1 << 20;

/// The writers of a prefix, by the id of their store.
pub type Catalog = BTreeMap<u64, Writer>;

/// One store that has written to a prefix. Each recovery gives a cluster another.
#[derive(Debug, Default)]
pub struct Writer {
    /// It is `None` if the record is damaged or missing. Backups may be older than the first record.
    pub identity: Option<Identity>,
    /// The oldest comes first.
    pub backups: Vec<Backup>,
}

/// Finds the identity of writers without a record, by opening their newest backup.
#[derive(Default)]
pub struct Identifier {
    passphrases: Vec<Vec<u8>>,
    opened: BTreeMap<Backup, Option<Identity>>,
}

pub async fn read(bucket: &Bucket) -> anyhow::Result<Catalog> {
    let mut catalog = Catalog::new();
    for backup in backups(bucket).await? {
        catalog.entry(backup.cluster).or_default().backups.push(backup);
    }
    for name in bucket.list(CLUSTERS, "").await?.into_keys() {
        if let Some(store) = layout::parse_record(&name) {
            let record = bucket.get(&layout::record_name(store), MAX_RECORD_BYTES).await?;
            catalog.entry(store).or_default().identity = serde_json::from_slice(&record).ok();
        }
    }
    Ok(catalog)
}

/// Lists the full backups, in order.
pub async fn backups(bucket: &Bucket) -> anyhow::Result<Vec<Backup>> {
    let objects = bucket.list(FULL, "").await?;
    Ok(objects.keys().filter_map(|name| Backup::parse(name)).collect())
}

/// Lists the segments that fit `backup` and end after `revision`.
pub async fn segments(bucket: &Bucket, backup: &Backup, revision: i64) -> anyhow::Result<Vec<Segment>> {
    let objects = bucket.list(&backup.changes(), &layout::after(revision)).await?;
    Ok(objects.keys().filter_map(|name| Segment::parse(name)).collect())
}

impl Identifier {
    pub fn new(passphrases: Vec<Vec<u8>>) -> Self {
        Self {
            passphrases,
            ..Self::default()
        }
    }

    /// Fills in the identities of those writers whose backup opens.
    /// If a download fails, it goes on with the others, and then returns that error.
    pub async fn complete(&mut self, bucket: &Bucket, catalog: &mut Catalog) -> anyhow::Result<()> {
        let mut result = Ok(());
        for writer in catalog.values_mut() {
            if let (None, Some(backup)) = (&writer.identity, writer.backups.last()) {
                result = result.and(self.open(bucket, backup).await);
                writer.identity = self.opened.get(backup).cloned().flatten();
            }
        }
        result
    }

    async fn open(&mut self, bucket: &Bucket, backup: &Backup) -> anyhow::Result<()> {
        if !self.opened.contains_key(backup) {
            let sealed = scratch::file()?;
            bucket.download(&backup.name(), &sealed).await?;
            let passphrases = self.passphrases.clone();
            let opening = move || {
                passphrases
                    .iter()
                    .find_map(|passphrase| identity_in(&sealed, passphrase).ok())
            };
            self.opened
                .insert(*backup, tokio::task::spawn_blocking(opening).await?);
        }
        Ok(())
    }
}

/// Like [`Identifier::complete`], for a command that shows unknown writers to its user.
pub async fn identify(bucket: &Bucket, catalog: &mut Catalog, passphrase: &[u8]) {
    if let Err(error) = Identifier::new(vec![passphrase.to_vec()])
        .complete(bucket, catalog)
        .await
    {
        eprintln!("warning: {error:#}");
    }
}

/// Returns the identity of the cluster that has saved a backup.
pub fn identity_in(mut sealed: &File, passphrase: &[u8]) -> anyhow::Result<Identity> {
    let snapshot = scratch::file()?;
    sealed.rewind()?;
    let contents = Contents::read(sealed, passphrase, &mut &snapshot)?;
    match contents.about.identity {
        Some(identity) => Ok(identity),
        // Other values may be unreadable. The providers only matter if they encrypt namespaces.
        None => Inventory::take(&snapshot, &codec(&contents, None)?)
            .or_else(|_| inspect(&contents, &snapshot))
            .map(|inventory| inventory.identity),
    }
}
