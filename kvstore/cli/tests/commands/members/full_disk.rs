//! A full disk is a state that a member leaves by itself.

use super::damage::rejoin;
use super::seat::{Seat, outcome, start_all};
use crate::world::{Member, wait};
use std::fs::{self, File};
use std::io::{ErrorKind, Read as _, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

const LARGE: usize = 1 << 20;

/// A tmpfs in the mount namespace of a child process, which ends with the test.
struct Disk {
    holder: Child,
    path: PathBuf,
    _point: tempfile::TempDir,
}

impl Disk {
    fn new(mebibytes: u32) -> Self {
        let point = tempfile::tempdir().expect("a directory");
        let script = format!("mount -t tmpfs -o size={mebibytes}m none \"$0\" && echo && exec cat");
        let mut command = Command::new("unshare");
        command
            .args(["--map-root-user", "--mount", "sh", "-c", &script])
            .arg(point.path());
        let mut holder = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare");
        holder
            .stdout
            .as_mut()
            .expect("piped")
            .read_exact(&mut [0])
            .expect("mounted");
        let path = format!("/proc/{}/root{}", holder.id(), point.path().display()).into();
        Self {
            holder,
            path,
            _point: point,
        }
    }

    /// Takes all free space, as another program would.
    fn fill(&self) {
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.path.join("filler"))
            .expect("a file");
        let piece = vec![0; LARGE];
        let error = std::iter::repeat_with(|| file.write_all(&piece)).find_map(Result::err);
        assert_eq!(error.map(|error| error.kind()), Some(ErrorKind::StorageFull));
    }

    fn clear(&self) {
        fs::remove_file(self.path.join("filler")).expect("removed");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // This closes its input, which ends it.
        let _ended = self.holder.wait();
    }
}

/// Puts a value that can't be compressed. Returns `false` if there is no space.
fn put(seat: &Seat, key: &str, length: usize) -> bool {
    let mut command = seat.etcdctl();
    command
        .args(["put", key])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("etcdctl");
    let mut value = vec![0; length];
    support::Random::seeded(1).fill(&mut value);
    child
        .stdin
        .take()
        .expect("piped")
        .write_all(&value)
        .expect("written");
    let output = child.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() || said.contains("etcdserver: mvcc: database space exceeded"),
        "{said}"
    );
    output.status.success()
}

fn status(seat: &Seat, field: &str) -> u64 {
    let fields = seat.ctl(&["endpoint", "status", "--write-out=fields"]);
    let value = fields
        .lines()
        .find_map(|line| line.strip_prefix(&format!("\"{field}\" : ")));
    value.and_then(|value| value.parse().ok()).expect(field)
}

fn delete_and_compact(seat: &Seat) {
    seat.ctl(&["del", "large", "--prefix"]);
    seat.ctl(&["compact", &status(seat, "Revision").to_string()]);
    assert!(
        wait(|| status(seat, "DBSize") < 8 << 20),
        "the files don't shrink"
    );
}

fn wait_for_reserve(seat: &Seat) {
    use std::os::unix::fs::MetadataExt as _;
    assert!(wait(|| seat
        .data()
        .join("RESERVE")
        .metadata()
        .is_ok_and(|file| file.blocks() * 512 >= 16 << 20)));
}

#[test]
fn a_store_stops_growing_before_its_disk_is_full_and_shrinks_after_a_compaction() {
    let disk = Disk::new(160);
    let [seat] = Seat::cluster(&disk.path);
    let member = seat.start();
    assert!(put(&seat, "heartbeat", 500));
    let stored = (0..160)
        .take_while(|number| put(&seat, &format!("large{number}"), LARGE))
        .count();
    assert!((15..60).contains(&stored), "{stored}");
    assert!(put(&seat, "heartbeat", 500));
    drop(member);
    let _member = seat.start();
    assert_eq!(
        seat.ctl(&["get", "large", "--prefix", "--keys-only"])
            .matches("large")
            .count(),
        stored
    );
    delete_and_compact(&seat);
    assert!(wait(|| put(&seat, "again", LARGE)));
}

#[test]
fn a_member_restarts_updates_and_deletes_on_a_disk_that_another_program_has_filled() {
    let disk = Disk::new(512);
    let [seat] = Seat::cluster(&disk.path);
    let member = seat.start();
    assert!(put(&seat, "heartbeat", 500));
    assert!((0..7).all(|number| put(&seat, &format!("large{number}"), LARGE)));
    wait_for_reserve(&seat);
    drop(member);
    disk.fill();
    let member = seat.start();
    wait_for_reserve(&seat);
    assert!(!put(&seat, "new", 10) && !put(&seat, "heartbeat", LARGE));
    // The large value needs a new file of the log.
    assert!(put(&seat, "heartbeat", 600) && put(&seat, "large0", LARGE + 100));
    seat.ctl(&["lease", "grant", "60"]);
    assert_eq!(seat.ctl(&["alarm", "list"]), "");
    delete_and_compact(&seat);
    disk.clear();
    assert!(wait(|| put(&seat, "new", LARGE)));
    assert_eq!(member.terminate(), Some(0));
}

#[test]
fn a_member_without_room_falls_behind_and_catches_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::new(160);
    let mut seats = Seat::cluster(dir.path());
    seats[2].dir.clone_from(&disk.path);
    // The member on the small disk must not lead at first, because a write fails if it meets a handover.
    let [first, second, third] = seats;
    let healthy = [first, second];
    let _majority = start_all(&healthy);
    let member = third.start();
    wait_for_reserve(&third);
    disk.fill();
    assert!((0..20).all(|number| put(&healthy[0], &format!("large{number}"), LARGE)));
    let revision = status(&healthy[0], "Revision");
    assert!(status(&third, "Revision") < revision);
    disk.clear();
    assert!(wait(|| status(&third, "Revision") == revision));
    assert_eq!(member.terminate(), Some(0));
}

#[test]
fn a_snapshot_is_saved_from_a_disk_that_has_no_room_for_it() {
    let disk = Disk::new(160);
    let [seat] = Seat::cluster(&disk.path);
    let _member = seat.start();
    assert!((0..7).all(|number| put(&seat, &format!("large{number}"), LARGE)));
    wait_for_reserve(&seat);
    disk.fill();
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("snapshot.db");
    let file = file.to_str().expect("text");
    seat.ctl(&["snapshot", "save", file]);
    let found = seat.ctl(&["snapshot", "status", file, "--write-out=fields"]);
    assert!(found.contains("\"Revision\" : 8\n"), "{found}");
}

#[test]
fn a_member_whose_store_takes_most_of_its_disk_catches_up_and_rejoins() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::new(160);
    let mut seats = Seat::cluster(dir.path());
    seats[2].dir.clone_from(&disk.path);
    let [first, second, third] = seats;
    let healthy = [first, second];
    // These members keep so little of their logs that the third one needs a snapshot after any absence.
    let _majority = healthy.each_ref().map(|seat| {
        let mut command = seat.command();
        command.args(["--snapshot-count=5", "--snapshot-catchup-entries=5"]);
        Member::start(command)
    });
    let member = third.start();
    assert!((0..40).all(|number| put(&healthy[0], &format!("large{number}"), LARGE)));
    let has_all = || status(&third, "Revision") == status(&healthy[0], "Revision");
    assert!(wait(has_all));
    assert_eq!(member.terminate(), Some(0));
    let hash = |seat: &Seat| seat.ctl(&["endpoint", "hashkv"]).replace(&seat.client, "");

    assert!((0..30).all(|number| put(&healthy[0], &format!("small{number}"), 10)));
    let member = third.start();
    assert!(member.says("gave up the old data"));
    assert_eq!(hash(&third), hash(&healthy[0]));
    assert_eq!(member.terminate(), Some(0));

    let _member = outcome(rejoin(&third)).expect("rejoins");
    assert!(!third.data().join("damaged-1").exists());
    assert_eq!(hash(&third), hash(&healthy[0]));
}

#[test]
fn deletions_commit_although_all_three_disks_are_full() {
    let disks = [400; 3].map(Disk::new);
    let mut seats = Seat::cluster::<3>(&disks[0].path);
    for (seat, disk) in seats.iter_mut().zip(&disks) {
        seat.dir.clone_from(&disk.path);
    }
    let members = start_all(&seats);
    assert!(put(&seats[0], "heartbeat", 500));
    assert!((0..5).all(|number| put(&seats[0], &format!("large{number}"), LARGE)));
    seats.iter().for_each(wait_for_reserve);
    // The members are down meanwhile, so that the outcome doesn't depend on what they are writing just then.
    drop(members);
    disks.iter().for_each(Disk::fill);
    let _members = start_all(&seats);
    assert!(seats.iter().all(|seat| !put(seat, "new", 10)));
    assert!(wait(|| put(&seats[0], "heartbeat", 500)));
    delete_and_compact(&seats[0]);
    for seat in &seats {
        assert_eq!(seat.ctl(&["get", "large", "--prefix"]), "");
    }
}

#[test]
fn the_space_is_free_when_a_defragmentation_returns() {
    let directory = tempfile::tempdir().expect("a directory");
    let [seat] = Seat::cluster(directory.path());
    let _member = seat.start();
    assert!((0..3).all(|number| put(&seat, &format!("large{number}"), LARGE)));
    seat.ctl(&["del", "large", "--prefix"]);
    assert!(put(&seat, "small", 10));
    seat.ctl(&["compact", &status(&seat, "Revision").to_string()]);
    seat.ctl(&["defrag", "--command-timeout=5m"]);
    assert!(status(&seat, "DBSize") < 1 << 20);
}

#[test]
fn a_flush_that_finds_no_space_at_all_waits_for_it() {
    let disk = Disk::new(160);
    let [seat] = Seat::cluster(&disk.path);
    // A directory in its place leaves the member without a reserve.
    fs::create_dir_all(seat.data().join("RESERVE")).expect("created");
    let member = seat.start();
    assert!(put(&seat, "before", 500));
    disk.fill();
    let mut defrag = seat
        .etcdctl()
        .args(["defrag", "--command-timeout=5m"])
        .spawn()
        .expect("etcdctl");
    assert!(wait(|| member.says("the store waits for space")));
    assert_eq!(
        defrag.try_wait().expect("a state"),
        None,
        "nothing is reclaimed yet"
    );
    // A part of a reserve is enough.
    let filler = File::options()
        .write(true)
        .open(disk.path.join("filler"))
        .expect("a file");
    filler
        .set_len(filler.metadata().expect("a size").len() - (8 << 20))
        .expect("shortened");
    drop(filler);
    assert!(defrag.wait().expect("it ends").success());
    disk.clear();
    assert!(wait(|| put(&seat, "after", 500)));
    assert_eq!(member.terminate(), Some(0));
    let _member = seat.start();
    assert_eq!(
        seat.ctl(&["get", "", "--prefix", "--keys-only"]),
        "after\n\nbefore\n\n"
    );
}
