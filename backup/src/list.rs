//! `trireme backup list`: shows whose backups there are, and which times they restore.

use crate::archive::Contents;
use crate::bucket::Bucket;
use crate::catalog;
use crate::layout;
use crate::lineage::{self, Period};
use crate::locations::Locations;
use jiff::Timestamp;
use serde::Serialize;
use std::fs::File;
use std::path::PathBuf;
use trireme_formats::identity::Identity;
use trireme_host::output::{print_json, printable, table};

#[derive(Default, Serialize)]
struct Listing {
    files: Vec<Saved>,
    bucket: Option<String>,
    periods: Vec<Period>,
}

#[derive(Serialize)]
struct Saved {
    file: PathBuf,
    time: Timestamp,
    cluster: Option<Identity>,
}

/// Prints the backups, as tables or as JSON.
///
/// # Errors
/// Fails if a place can't be read.
pub async fn print(locations: &Locations, is_text: bool) -> anyhow::Result<()> {
    let mut listing = Listing::default();
    for (time, file) in locations.files()? {
        let mut saved = Saved {
            file,
            time,
            cluster: None,
        };
        if let Some(Err(error)) = locations
            .passphrase
            .as_ref()
            .map(|passphrase| saved.open(passphrase))
        {
            eprintln!(
                "warning: {}",
                printable(&format!("{}: {error:#}", saved.file.display()))
            );
        }
        listing.files.push(saved);
    }
    // This comes first, because the bucket may be away.
    if let Some(path) = locations.path.as_ref().filter(|_| is_text) {
        let rows = listing.files.iter().map(Saved::row);
        show(
            &path.to_string_lossy(),
            &table(["CLUSTER", "TIME", "FILE", "ORIGIN"], rows),
        );
    }
    if let Some((s3, connection)) = &locations.bucket {
        let bucket = Bucket::open(s3, connection).await?;
        listing.periods = periods(&bucket, locations.passphrase.clone()).await?;
        if is_text {
            show(&bucket.url, &lineage::describe(&listing.periods));
        }
        listing.bucket = Some(bucket.url);
    }
    let is_unknown =
        !listing.files.is_empty() || listing.periods.iter().any(|period| period.cluster.is_none());
    if is_unknown && locations.passphrase.is_none() {
        eprintln!("note: with --key-file, the backups are opened to find their cluster");
    }
    if is_text { Ok(()) } else { print_json(&listing) }
}

fn show(place: &str, table: &str) {
    match table.lines().nth(1) {
        Some(_) => println!("{place}:\n{}", table.trim_end()),
        None => println!("{place} has no backups"),
    }
}

impl Saved {
    fn open(&mut self, passphrase: &[u8]) -> anyhow::Result<()> {
        let about = Contents::peek(&self.file, passphrase)?.about;
        self.time = about.time.parse()?;
        self.cluster = Some(match about.identity {
            Some(identity) => identity,
            None => catalog::identity_in(&File::open(&self.file)?, passphrase)?,
        });
        Ok(())
    }

    fn row(&self) -> [String; 4] {
        let [id, origin] = lineage::columns(self.cluster.as_ref());
        let name = self.file.file_name().unwrap_or_default().to_string_lossy();
        [id, format!("{:.0}", self.time), printable(&name), origin]
    }
}

/// Returns the periods in which every second can be restored.
async fn periods(bucket: &Bucket, passphrase: Option<Vec<u8>>) -> anyhow::Result<Vec<Period>> {
    let mut catalog = catalog::read(bucket).await?;
    if let Some(passphrase) = &passphrase {
        catalog::identify(bucket, &mut catalog, passphrase).await;
    }
    let mut periods = Vec::new();
    for (store, writer) in catalog {
        for backups in writer.backups.chunk_by(|one, next| one.keys == next.keys) {
            let segments = catalog::segments(bucket, &backups[0], backups[0].revision).await?;
            for (from, to) in layout::restorable(backups, &segments) {
                periods.push(Period {
                    cluster: writer.identity.clone(),
                    store,
                    from,
                    to,
                });
            }
        }
    }
    Ok(periods)
}
