//! Decides whether a cluster may write to a prefix.
//!
//! A prefix belongs to the first cluster that records itself there. A writer that can't be identified counts
//! as another cluster. Clusters whose backups are in a prefix without records all keep it, so that an upgrade
//! ends nobody's backups. A cluster loses it to a later restore that has taken its place.

use crate::bucket::Bucket;
use crate::catalog::{self, Catalog, Identifier, Writer};
use crate::layout;
use anyhow::bail;
use jiff::Timestamp;
use trireme_formats::identity::{Ancestor, ClusterId, Identity};

/// Why a cluster must not write to a prefix.
#[derive(Debug, thiserror::Error)]
pub enum Denied {
    #[error(
        "{url} belongs to another cluster ({}), so this one ({own}) writes nothing there. Choose another prefix, \
         or {}",
        owner.map_or("whose backups this passphrase doesn't open".to_owned(), |id| id.to_string()),
        record.as_ref().map_or("bring that cluster back with `trireme backup restore`".to_owned(), |name| {
            format!("delete {name} there if that cluster is gone; it has no backups")
        })
    )]
    Foreign {
        url: String,
        owner: Option<ClusterId>,
        own: ClusterId,
        /// The owner's record, if the prefix has nothing else.
        record: Option<String>,
    },
    #[error(
        "a restore has replaced this cluster at {time:.0}, so it writes nothing to {url}. If the restored cluster \
         runs, switch these servers off. If it is gone for good, delete {record} there"
    )]
    Superseded {
        url: String,
        time: Timestamp,
        record: String,
    },
}

/// A cluster that wants to write to a prefix.
pub struct Claimant {
    pub identity: Identity,
    pub store: u64,
    identifier: Identifier,
}

impl Claimant {
    /// The cluster's backups have one of the `passphrases`.
    pub fn new(identity: Identity, store: u64, passphrases: Vec<Vec<u8>>) -> Self {
        Self {
            identity,
            store,
            identifier: Identifier::new(passphrases),
        }
    }

    /// Fails with [`Denied`] if the prefix is another cluster's. It writes nothing.
    pub async fn check(&mut self, bucket: &Bucket) -> anyhow::Result<()> {
        self.judge(bucket, catalog::read(bucket).await?).await
    }

    /// Like [`Claimant::check`], and records the cluster in the prefix.
    pub async fn claim(&mut self, bucket: &Bucket) -> anyhow::Result<()> {
        let name = layout::record_name(self.store);
        let mut catalog = catalog::read(bucket).await?;
        if catalog.get(&self.store).and_then(|own| own.identity.as_ref()) != Some(&self.identity) {
            self.judge(bucket, catalog).await?;
            bucket
                .put(&name, serde_json::to_vec(&self.identity)?.into())
                .await?;
            // Not all servers have conditional writes. Of two clusters that get here at once, at least one
            // now sees the other, and withdraws.
            catalog = catalog::read(bucket).await?;
        }
        let judged = self.judge(bucket, catalog).await;
        if judged
            .as_ref()
            .is_err_and(|error| matches!(error.downcast_ref(), Some(Denied::Foreign { .. })))
        {
            // The refusal says more, and the next claim tries again.
            let _left = bucket.delete(&name).await;
        }
        judged
    }

    async fn judge(&mut self, bucket: &Bucket, mut catalog: Catalog) -> anyhow::Result<()> {
        if let Some((store, time)) = self.successor(&catalog) {
            let (url, record) = (bucket.url.clone(), layout::record_name(store));
            bail!(Denied::Superseded { url, time, record });
        }
        let mut completed = Ok(());
        if self.rival(&catalog).is_some() {
            completed = self.identifier.complete(bucket, &mut catalog).await;
        }
        let Some((store, rival)) = self.rival(&catalog) else {
            return Ok(());
        };
        completed?;
        let owner = rival.identity.as_ref().map(|identity| identity.id);
        let is_bare = catalog.values().all(|writer| writer.backups.is_empty());
        Err(Denied::Foreign {
            url: bucket.url.clone(),
            owner,
            own: self.identity.id,
            record: is_bare.then(|| layout::record_name(*store)),
        }
        .into())
    }

    /// Returns a store that was restored in this one's place and has backups, with the time of the restore.
    fn successor(&self, catalog: &Catalog) -> Option<(u64, Timestamp)> {
        let Identity { id, ancestors } = &self.identity;
        let mut writers = catalog.iter().filter(|(_, writer)| !writer.backups.is_empty());
        writers.find_map(|(store, writer)| {
            let other = writer.identity.as_ref().filter(|other| other.id == *id)?;
            let restore = other.ancestors.first().filter(|last| !ancestors.contains(last))?;
            // The backup may be from before this store's own recovery. Only then do clocks decide.
            let is_later = |own: &Ancestor| other.ancestors.contains(own) || own.time < restore.time;
            ancestors
                .first()
                .is_none_or(is_later)
                .then_some((*store, restore.time))
        })
    }

    /// Returns a writer that keeps this cluster from writing.
    fn rival<'a>(&self, catalog: &'a Catalog) -> Option<(&'a u64, &'a Writer)> {
        let Identity { id, ancestors } = &self.identity;
        let was_own = |store| {
            ancestors
                .iter()
                .any(|past| past.id == *id && past.store == Some(store))
        };
        let (own, others): (Vec<_>, Vec<_>) =
            catalog
                .iter()
                .partition(|(store, writer)| match &writer.identity {
                    Some(identity) => identity.id == *id,
                    None => **store == self.store || was_own(**store),
                });
        let is_new = own.iter().all(|(_, writer)| writer.backups.is_empty());
        others.first().copied().filter(|_| is_new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::Contents;
    use crate::bucket::tests::open;
    use support::Random;
    use test_s3::{Request, Response, S3};
    use trireme_formats::identity::Relation;

    fn cluster(id: u64, store: u64) -> Claimant {
        let identity = Identity {
            id: ClusterId(id),
            ancestors: Vec::new(),
        };
        Claimant {
            identity,
            store,
            identifier: Identifier::new(vec![b"phrase".to_vec()]),
        }
    }

    fn restored(from: &Claimant, relation: Relation) -> Claimant {
        let identity =
            from.identity
                .restored(relation, Some(from.store), Timestamp::now(), &Random::from_os());
        Claimant {
            identity,
            ..cluster(0, from.store + 1)
        }
    }

    fn backup_of(cluster: u64) -> String {
        layout::Backup {
            cluster,
            revision: 1,
            time: Timestamp::UNIX_EPOCH,
            keys: 0,
        }
        .name()
    }

    async fn is_refused(mut claimant: Claimant, bucket: &Bucket) -> bool {
        claimant
            .claim(bucket)
            .await
            .is_err_and(|error| error.is::<Denied>())
    }

    #[tokio::test]
    async fn a_stranger_or_a_copy_writes_nothing_but_a_successor_goes_on() {
        for is_recorded in [true, false] {
            let mock = S3::on_loopback();
            let bucket = open(&mock).await.unwrap();
            let mut original = cluster(1, 10);
            if is_recorded {
                original.claim(&bucket).await.unwrap();
            } else {
                bucket.put(&backup_of(10), "sealed".into()).await.unwrap();
            }
            let before = mock.requests().len();
            assert!(is_refused(cluster(2, 20), &bucket).await);
            assert!(is_refused(restored(&original, Relation::Copy), &bucket).await);
            assert!(!mock.requests()[before..].iter().any(Request::is_write));
            restored(&original, Relation::Successor)
                .claim(&bucket)
                .await
                .unwrap();
        }
    }

    #[tokio::test]
    async fn clusters_adopt_a_prefix_that_has_their_backups_without_a_record() {
        let mock = S3::on_loopback();
        let bucket = open(&mock).await.unwrap();
        let mut contents = Contents::begin();
        contents.about.identity = Some(cluster(1, 10).identity);
        let file = tempfile::tempfile().unwrap();
        let sealed = contents.pack_bytes(&[], file, b"phrase").unwrap();
        bucket.upload(&backup_of(10), &sealed).await.unwrap();
        bucket.put(&backup_of(20), "sealed".into()).await.unwrap();
        cluster(2, 20).claim(&bucket).await.unwrap();
        assert!(is_refused(cluster(3, 30), &bucket).await);
        // A quorum reset has given it another store.
        cluster(1, 11).claim(&bucket).await.unwrap();
        assert!(mock.objects().contains_key("b/p/clusters/000000000000000b.json"));
    }

    #[tokio::test]
    async fn the_loser_of_a_race_withdraws() {
        let mock = S3::on_loopback();
        let bucket = open(&mock).await.unwrap();
        cluster(1, 10).claim(&bucket).await.unwrap();
        let before = mock.objects().clone();
        let mut has_written = false;
        mock.intercept(move |request| {
            has_written |= request.is_write();
            (!has_written).then(|| Response::new(200, "<ListBucketResult/>"))
        });
        assert!(is_refused(cluster(2, 20), &bucket).await);
        assert_eq!(*mock.objects(), before);
    }

    #[tokio::test]
    async fn only_the_last_restore_of_a_cluster_writes() {
        let mock = S3::on_loopback();
        let bucket = open(&mock).await.unwrap();
        let successor = |from: &Claimant, store, second| {
            let mut next = restored(from, Relation::Successor);
            next.identity.ancestors[0].time = Timestamp::from_second(second).unwrap();
            Claimant { store, ..next }
        };
        let original = || cluster(1, 10);
        let first = || successor(&original(), 11, 50);
        // One has a wrong clock, and the other goes back to the original's backup.
        for mut second in [successor(&first(), 12, 40), successor(&original(), 12, 60)] {
            mock.objects().clear();
            for claimant in [&mut original(), &mut first(), &mut second] {
                claimant.claim(&bucket).await.unwrap();
                bucket
                    .put(&backup_of(claimant.store), "sealed".into())
                    .await
                    .unwrap();
            }
            let before = mock.requests().len();
            // The last one has reset its quorum.
            for former in [original(), first(), cluster(1, 13)] {
                assert!(is_refused(former, &bucket).await);
            }
            assert!(!mock.requests()[before..].iter().any(Request::is_write));
            bucket.delete(&layout::record_name(12)).await.unwrap();
            first().claim(&bucket).await.unwrap();
        }
    }
}
