//! Translates a whole snapshot, and counts what became of its keys.

use apiserver_server::{Translation, Untranslatable};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::File;

/// How far the store's revision is raised. Clients may have seen revisions that are newer than the snapshot,
/// and the other side must never reuse them. etcd's recovery guide recommends the same number.
const REVISION_BUMP: u64 = 1_000_000_000;
/// How many keys are named for each problem.
const EXAMPLES: usize = 3;

#[derive(Debug, Default)]
pub struct Tally {
    /// The number of translated objects of each resource.
    pub objects: BTreeMap<String, usize>,
    /// The number of keys of other programs, which are copied unchanged.
    pub unrelated: usize,
    /// The keys that were left out, by reason.
    pub failures: BTreeMap<Untranslatable, Vec<String>>,
}

/// Writes the translation of the snapshot `from` to `to`.
pub fn translate(
    from: File,
    to: &File,
    mut translation: impl FnMut(&[u8], &Bytes) -> Result<Translation, Untranslatable>,
) -> anyhow::Result<Tally> {
    let mut tally = Tally::default();
    kvstore_backup_cli::rewrite(from, to, REVISION_BUMP, |key, value| {
        match translation(&key, &value) {
            Ok(Translation::Object { resource, key, value }) => {
                *tally.objects.entry(resource.to_string()).or_default() += 1;
                Some((key.into(), value))
            }
            Ok(Translation::Rebuilt) => None,
            Ok(Translation::Unrelated) => {
                tally.unrelated += 1;
                Some((key, value))
            }
            Err(reason) => {
                let keys = tally.failures.entry(reason).or_default();
                keys.push(key.escape_ascii().to_string());
                None
            }
        }
    })?;
    Ok(tally)
}

impl Tally {
    /// Describes what was translated.
    pub fn summary(&self) -> String {
        let count = |resource: &str| self.objects.get(resource).copied().unwrap_or(0);
        format!(
            "objects: {} (nodes: {}, namespaces: {}, pods: {}, secrets: {}, CRDs: {})",
            self.objects.values().sum::<usize>(),
            count("nodes"),
            count("namespaces"),
            count("pods"),
            count("secrets"),
            count("customresourcedefinitions.apiextensions.k8s.io"),
        )
    }

    /// Returns one line for each reason why keys were left out.
    pub fn losses(&self) -> impl Iterator<Item = String> {
        self.failures.iter().map(|(reason, keys)| {
            let (named, others) = keys.split_at(keys.len().min(EXAMPLES));
            let others = match others.len() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            format!("{}{others}: {reason}", named.join(", "))
        })
    }
}
