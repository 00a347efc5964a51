//! Checks that the bucket still has what a restore of the latest state needs.

use crate::archive::Contents;
use crate::bucket::{Bucket, Version};
use crate::layout::{self, Backup, FULL, Segment};
use crate::sealed::Keyring;
use crate::{replay, scratch};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// How many segments one check reads. After a change of servers, the others follow in later checks.
const MAX_READS: usize = 200;

/// What only a new full backup repairs.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Broken {
    #[error("the bucket has lost {0}")]
    Missing(String),
    #[error("the bucket has lost the changes after revision {0}")]
    Gap(i64),
    #[error("the bucket's {0} is damaged")]
    Damaged(String),
}

/// It reads each version of an object only once, so most checks are just listings.
pub struct Audit {
    passphrase: Vec<u8>,
    keyring: Arc<Mutex<Keyring>>,
    sound: Mutex<BTreeMap<String, Version>>,
}

impl Audit {
    pub fn new(passphrase: &[u8]) -> Self {
        Self {
            passphrase: passphrase.to_vec(),
            keyring: Arc::new(Mutex::new(Keyring::new(passphrase))),
            sound: Mutex::default(),
        }
    }

    /// Notes an object that was read back.
    pub fn trust(&self, name: String, version: Version) {
        self.sound.lock().insert(name, version);
    }

    /// Forgets all objects, when a full backup has replaced them.
    pub fn reset(&self) {
        self.sound.lock().clear();
    }

    /// Fails with [`Broken`] unless `backup` and its changes lead to the revision `shipped`.
    pub async fn check(&self, bucket: &Bucket, backup: &Backup, shipped: i64) -> anyhow::Result<()> {
        let name = backup.name();
        let version = bucket.list(FULL, "").await?.remove(&name[FULL.len()..]);
        let version = version.ok_or_else(|| Broken::Missing(name.clone()))?;
        let objects = bucket
            .list(&backup.changes(), &layout::after(backup.revision))
            .await?;
        let segments: Vec<_> = objects.keys().filter_map(|name| Segment::parse(name)).collect();
        let chain = layout::chain(backup.revision, &segments);
        let end = chain.last().map_or(backup.revision, |segment| segment.to);
        if end < shipped {
            return Err(Broken::Gap(end).into());
        }
        if !self.trusts(&name, &version) {
            let (sealed, passphrase) = (scratch::file()?, self.passphrase.clone());
            bucket.download(&name, &sealed).await?;
            let opened = spawn_blocking(move || Contents::verify(&sealed, &passphrase)).await?;
            opened.map_err(|error| error.context(Broken::Damaged(name.clone())))?;
            self.trust(name, version);
        }
        let mut reads = 0..MAX_READS;
        for segment in chain {
            let (name, version) = (backup.changes() + &segment.name(), &objects[&segment.name()]);
            if !self.trusts(&name, version) && reads.next().is_some() {
                let sealed = bucket.get(&name, replay::MAX_SEGMENT_BYTES).await?;
                let (keyring, own) = (self.keyring.clone(), name.clone());
                let opened = spawn_blocking(move || replay::open(&mut keyring.lock(), &sealed, &own)).await?;
                opened.map_err(|error| error.context(Broken::Damaged(name.clone())))?;
                self.trust(name, version.clone());
            }
        }
        Ok(())
    }

    fn trusts(&self, name: &str, version: &Version) -> bool {
        self.sound.lock().get(name) == Some(version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use test_s3::{Response, S3};

    #[tokio::test]
    async fn each_lost_or_overwritten_object_breaks_the_chain_but_an_outage_does_not() {
        let mock = S3::on_loopback();
        let bucket = crate::bucket::tests::open(&mock).await.unwrap();
        let time = jiff::Timestamp::UNIX_EPOCH;
        let backup = Backup {
            cluster: 1,
            revision: 1,
            time,
            keys: 0,
        };
        let segment = |from| {
            backup.changes()
                + &Segment {
                    from,
                    to: from + 1,
                    time,
                }
                .name()
        };
        let cases = [
            (backup.name(), Broken::Missing(backup.name())),
            (segment(1), Broken::Gap(1)),
            (segment(2), Broken::Gap(2)),
        ];
        let audit = Audit::new(b"phrase");
        for (name, _) in &cases {
            audit.trust(name.clone(), bucket.put(name, "sound".into()).await.unwrap());
        }
        let broken = async || {
            audit
                .check(&bucket, &backup, 3)
                .await
                .unwrap_err()
                .downcast::<Broken>()
                .ok()
        };
        for (name, loss) in cases {
            bucket.delete(&name).await.unwrap();
            assert_eq!(broken().await, Some(loss));
            bucket.put(&name, "other".into()).await.unwrap();
            assert_eq!(broken().await, Some(Broken::Damaged(name.clone())));
            bucket.put(&name, "sound".into()).await.unwrap();
            audit.check(&bucket, &backup, 3).await.unwrap();
        }
        mock.intercept(|_| Some(Response::error(403, "AccessDenied", "")));
        assert_eq!(broken().await, None);
    }
}
