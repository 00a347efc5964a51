use super::erasure::Erasure;
use super::journal::{Journal, erase};
use super::{History, HistorySettings};
use crate::turns::Lane;
use crate::user::UserInfo;
use apiserver_core::history::{Batch, Moment, Retention};
use futures::FutureExt as _;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use support::Env;

const PODS: &str = "/registry/pods/";
const AMPLE: Retention = Retention {
    age: Duration::from_secs(160),
    bytes: 1 << 20,
};

/// The store has one revision a second.
fn at(revision: i64) -> Moment {
    Moment {
        revision,
        time: revision * 1000,
    }
}

fn open(directory: &Path, revision: i64) -> Journal {
    Journal::open(directory, "a", at(revision)).expect("opened")
}

/// Writes to the pods `0`, `1` and `2` in turn, up to the revision `last`.
/// A replaced value is the write's revision.
fn write(journal: &mut Journal, last: i64, retention: Retention) {
    for revision in journal.end().revision + 1..=last {
        let mut batch = Batch::default();
        let key = (revision % 3).to_string();
        let value = revision.to_string();
        batch.record(PODS, &key, at(revision), Some((1, value.as_bytes())));
        batch.record("/registry/nodes/", &key, at(revision), None);
        batch.reach(at(revision));
        journal
            .append(batch, retention, at(revision).time)
            .expect("written");
    }
}

fn first_writes(journal: &Journal, revision: i64, most: usize) -> Vec<String> {
    let reader = journal.reader();
    let found = reader.first_writes(PODS, &(String::new().."9".to_owned()), revision, most);
    let mut values = Vec::new();
    let loaded = reader.load(found.expect("found").into_values().collect(), |record, value| {
        values.push(format!("{}={}", record.key, String::from_utf8_lossy(value)));
    });
    loaded.expect("loaded");
    values.sort();
    values
}

#[test]
fn the_first_write_after_a_revision_is_found_across_segments() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut journal = open(directory.path(), 1);
    write(&mut journal, 100, AMPLE);
    let reader = journal.reader();
    assert!(reader.segments.len() > 5);
    assert_eq!(first_writes(&journal, 30, 9), ["0=33", "1=31", "2=32"]);
    assert_eq!(first_writes(&journal, 30, 2), ["0=33", "1=31"]);
    assert_eq!(first_writes(&journal, 99, 9), ["1=100"]);
    for (time, revision) in [(0, 1), (42_500, 42), (900_000, 100)] {
        assert_eq!(reader.moment(time).expect("found"), at(revision));
    }
    let (writes, next) = reader.writes_to(PODS, "0", 50, 2).expect("found");
    let revisions = writes.iter().chain(&next).map(|write| write.record.revision);
    assert_eq!(revisions.into_iter().collect::<Vec<_>>(), [45, 48, 51]);
}

#[test]
fn the_oldest_history_goes_by_age_and_by_size() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut journal = open(directory.path(), 1);
    write(&mut journal, 400, AMPLE);
    assert!((225..=240).contains(&journal.oldest().revision));
    write(&mut journal, 500, Retention { bytes: 4000, ..AMPLE });
    let files = std::fs::read_dir(directory.path()).expect("listed");
    let on_disk: u64 = files
        .map(|file| file.and_then(|file| file.metadata()).expect("a file").len())
        .sum();
    assert!((3000..=4000).contains(&on_disk), "{on_disk}");
    assert_eq!(first_writes(&journal, 497, 9), ["0=498", "1=499", "2=500"]);
    write(&mut journal, 510, Retention { bytes: 0, ..AMPLE });
    assert_eq!((journal.oldest(), journal.bytes()), (at(510), 0));
}

/// Adds a write at this time.
fn write_at(journal: &mut Journal, time: i64) {
    let revision = journal.end().revision + 1;
    let mut batch = Batch::default();
    batch.record(PODS, "0", Moment { revision, time }, None);
    batch.reach(Moment { revision, time });
    journal.append(batch, AMPLE, time).expect("written");
}

#[test]
fn a_leap_of_the_clock_ends_the_history_only_if_it_lasts() {
    const NEXT_YEAR: i64 = 365 * 86_400_000;
    let directory = tempfile::tempdir().expect("a directory");
    let mut journal = open(directory.path(), 1);
    write(&mut journal, 100, AMPLE);
    assert!(!journal.undo_leap(AMPLE, -NEXT_YEAR).expect("examined"));
    for second in 0..30 {
        write_at(&mut journal, NEXT_YEAR + second * 1000);
    }
    let mut journal = open(directory.path(), 130);
    assert!(journal.undo_leap(AMPLE, at(130).time).expect("undone"));
    let mut journal = open(directory.path(), 130);
    assert_eq!((journal.oldest(), journal.end()), (at(1), at(100)));

    for second in 0..200 {
        write_at(&mut journal, NEXT_YEAR + second * 1000);
    }
    assert!(journal.oldest().time >= NEXT_YEAR);
}

#[test]
fn a_torn_frame_is_cut_off_and_the_history_continues() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut journal = open(directory.path(), 1);
    write(&mut journal, 25, AMPLE);
    let last = journal.reader().segments.pop().expect("a segment");
    let mut file = std::fs::OpenOptions::new()
        .append(true)
        .open(&last.path)
        .expect("opened");
    file.set_len(last.bytes - 3).expect("cut");
    file.write_all(&[0xff; 64]).expect("written");
    let mut journal = open(directory.path(), 30);
    assert_eq!((journal.oldest(), journal.end()), (at(1), at(24)));
    write(&mut journal, 30, AMPLE);
    assert_eq!(first_writes(&journal, 23, 9), ["0=24", "1=25", "2=26"]);
}

#[tokio::test]
async fn a_server_that_stops_writes_its_pending_records() {
    let directory = tempfile::tempdir().expect("a directory");
    let settings = HistorySettings {
        directory: directory.path().to_owned(),
        retention: AMPLE,
    };
    let history = Arc::new(History::new(settings, Env::production()));
    *history.journal.lock() = Some(open(directory.path(), 1));
    history.pending.lock().reach(at(2));
    history.finish().await;
    assert_eq!(open(directory.path(), 9).end(), at(2));
}

#[test]
fn a_gap_is_an_error_and_not_a_wrong_answer() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut journal = open(directory.path(), 1);
    write(&mut journal, 50, AMPLE);
    std::fs::remove_file(&journal.reader().segments[1].path).expect("removed");
    let reader = open(directory.path(), 50).reader();
    assert!(reader.writes_to(PODS, "0", i64::MAX, 9).is_err());
}

#[test]
fn the_history_of_another_store_is_dropped_and_other_files_stay() {
    let directory = tempfile::tempdir().expect("a directory");
    let other = directory.path().join("shell.history");
    std::fs::write(&other, "ls").expect("written");
    for (origin, revision) in [("b", 60), ("a", 10)] {
        write(&mut open(directory.path(), 1), 20, AMPLE);
        let journal = Journal::open(directory.path(), origin, at(revision)).expect("opened");
        assert_eq!((journal.oldest(), journal.bytes()), (at(revision), 0));
    }
    write(&mut open(directory.path(), 1), 20, AMPLE);
    erase(directory.path()).expect("erased");
    assert_eq!(std::fs::read_dir(directory.path()).expect("listed").count(), 1);
    assert!(other.exists());
}

#[test]
fn an_erasure_writes_through_no_link() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut journal = open(directory.path(), 1);
    write(&mut journal, 20, AMPLE);
    let other = directory.path().join("other");
    std::fs::write(&other, "kept").expect("written");
    std::os::unix::fs::symlink(&other, directory.path().join("rewritten-0-0.history")).expect("linked");
    let erasure = Erasure {
        directory: PODS.to_owned(),
        key: "0".to_owned(),
        from: 0,
    };
    journal.erase_values(&erasure).expect("erased");
    assert_eq!(std::fs::read(&other).expect("read"), b"kept");
    assert_eq!(first_writes(&journal, 11, 9), ["0=x", "1=13", "2=14"]);
}

#[test]
fn a_file_of_an_earlier_release_gives_its_records() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = include_bytes!("format-1.history");
    std::fs::write(directory.path().join("a-2-1798413521138.history"), file).expect("written");
    let journal = open(directory.path(), 1_000_000);
    assert_eq!(journal.bytes(), file.len() as u64);
    let reader = journal.reader();
    let crds = "/registry/apiextensions.k8s.io/customresourcedefinitions/";
    let (writes, _) = reader
        .writes_to(crds, "boats.example.test", i64::MAX, 9)
        .expect("found");
    let mut values = Vec::new();
    reader
        .load(writes.into(), |_, value| values.push(value.to_vec()))
        .expect("loaded");
    assert!(values[0].is_empty(), "the first write created it");
    let created: jsontree::Value = serde_json::from_slice(&values[1]).expect("JSON");
    assert_eq!(created["spec"]["names"]["plural"], "boats");
}

#[tokio::test]
async fn the_searches_of_one_tenant_delay_no_other_and_those_of_all_no_operator() {
    let settings = HistorySettings {
        directory: "unused".into(),
        retention: AMPLE,
    };
    let history = Arc::new(History::new(settings, Env::production()));
    let user = |name: &str| UserInfo {
        username: name.to_owned(),
        ..UserInfo::default()
    };
    let mut gates = Vec::new();
    for (busy, lane, other) in [("ann", Lane::Tenants, "bob"), ("bob", Lane::Operators, "root")] {
        let [busy, other] = [busy, other].map(user);
        for _ in 0..3 {
            let (gate, closed) = std::sync::mpsc::channel::<()>();
            gates.push(gate);
            let search = history
                .searcher(Lane::Tenants, &busy)
                .search(move || Ok(closed.recv()));
            assert!(search.now_or_never().is_none());
        }
        let search = history.searcher(lane, &other).search(|| Ok(()));
        std::assert_matches!(
            tokio::time::timeout(Duration::from_secs(60), search).await,
            Ok(Ok(()))
        );
    }
}
