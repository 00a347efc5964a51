//! Backups of Trireme, restored into Debian's etcd.

use super::content::{content, fill, write};
use super::stores::{Etcd, Ours, alone, command, etcdctl, runtime, wait_ready};
use kvstore_backup_cli::{history_hash, snapshot_status};
use kvstore_core::Revision;

#[test]
fn etcd_restores_a_backup_of_ours_with_every_key_lease_and_revision() {
    runtime().block_on(async {
        for whole in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let member = Ours::start(&alone(&dir.path().join("ours")));
            wait_ready(&member.address).await;
            fill(&member.address, whole).await;
            let theirs = dir.path().join("theirs.db");
            let theirs = theirs.to_str().unwrap();
            etcdctl(&["--endpoints", &member.address, "snapshot", "save", theirs]);
            let ours = dir.path().join("ours.db");
            command(&["save", ours.to_str().unwrap(), "--endpoints", &member.address])
                .await
                .unwrap();

            // etcd's tools report the same about each file as ours. The two hashes may differ, because they cover
            // the index of the log, which grows while leases age.
            for file in [theirs, ours.to_str().unwrap()] {
                let status = etcdctl(&["snapshot", "status", file]);
                let found = snapshot_status(file.as_ref()).unwrap();
                assert!(
                    status.starts_with(&format!("{:x}, {}, ", found.hash, found.revision)),
                    "{status}: {found:?}"
                );
            }

            let data = dir.path().join("data");
            etcdctl(&[
                "snapshot",
                "restore",
                theirs,
                "--data-dir",
                data.to_str().unwrap(),
            ]);
            let etcd = Etcd::start(&data);
            wait_ready(&etcd.address).await;
            let hash = history_hash(&ours, Revision::NONE).unwrap();
            let oldest = if whole { 2 } else { hash.compacted.0 };
            let mut ours = content(&member.address, oldest).await;
            let theirs = content(&etcd.address, oldest).await;
            if whole {
                ours.compacted.clone_from(&theirs.compacted);
            }
            assert_eq!(theirs, ours);
            let said = etcdctl(&["--endpoints", &etcd.address, "endpoint", "hashkv", "-w", "json"]);
            assert!(
                said.contains(&format!("\"hash\":{},", hash.hash)),
                "{said}: {hash:?}"
            );
            assert_eq!(write(&etcd.address, "next", "").await, ours.revision + 1);
        }
    });
}
