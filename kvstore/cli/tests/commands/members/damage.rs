//! A member with a damaged file has all acknowledged writes, or refuses to start and changes nothing.

use super::seat::{Seat, outcome, start_all};
use crate::world::{Member, kvstore, succeed, wait};
use kvstore_storage::{Backend as _, Depth};
use kvstore_storage_rocksdb::RocksOptions;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Without `TRIREME_FULL_MATRIX`, one case in this many runs.
const SAMPLE: usize = 13;
const WORKERS: usize = 3;
const ALL_KEYS: [&str; 3] = ["get", "", "--prefix"];

/// The content of each file, by its path inside a directory.
type Files = BTreeMap<PathBuf, Vec<u8>>;

fn files(dir: &Path) -> Files {
    let mut all = Files::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let name = PathBuf::from(entry.expect("an entry").file_name());
        let path = dir.join(&name);
        if path.is_dir() {
            all.extend(
                files(&path)
                    .into_iter()
                    .map(|(inner, content)| (name.join(inner), content)),
            );
        } else if let Ok(content) = fs::read(path) {
            // A running member may have removed the file meanwhile.
            all.insert(name, content);
        }
    }
    all
}

/// The files of a real store, and copies that were taken earlier.
struct Sample {
    files: Files,
    older: Vec<Files>,
    keys: String,
}

impl Sample {
    fn write(crashes: bool) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let [seat] = Seat::cluster(dir.path());
        let member = seat.start();
        seat.ctl(&["put", "first", "in a table"]);
        assert_eq!(member.terminate(), Some(0));
        let mut older = vec![files(&seat.data())];
        let member = seat.start();
        seat.ctl(&["put", "second", "in the later copy"]);
        older.push(files(&seat.data()));
        seat.ctl(&["put", "third", "in no copy"]);
        let keys = seat.ctl(&ALL_KEYS);
        if crashes {
            drop(member);
        } else {
            assert_eq!(member.terminate(), Some(0));
        }
        Self {
            files: files(&seat.data()),
            older,
            keys,
        }
    }

    fn damages(&self, file: &Path) -> Vec<Damage> {
        let content = &self.files[file];
        let mut damages = vec![Damage::Removed];
        let mut ends = record_ends(file, content);
        let used = ends.pop().unwrap_or(content.len());
        if used > 0 {
            damages.extend([Damage::Cut(0), Damage::Cut(used / 2)]);
            damages.extend([0, used / 2, used.saturating_sub(9)].map(Damage::Flipped));
        }
        if let Some(last) = ends.last() {
            damages.extend([ends[ends.len() / 2], *last].map(Damage::Cut));
            damages.push(Damage::Zeroed(*last));
        }
        let differs = |copy: &usize| self.older[*copy].get(file).is_some_and(|old| old != content);
        damages.extend((0..self.older.len()).filter(differs).map(Damage::Older));
        damages
    }

    fn damaged(&self, file: &Path, damage: Damage) -> Files {
        let mut files = self.files.clone();
        let content = files.get_mut(file).expect("a file of the sample");
        match damage {
            Damage::Removed => drop(files.remove(file)),
            Damage::Cut(length) => content.truncate(length),
            Damage::Zeroed(from) => content[from..].fill(0),
            Damage::Flipped(at) => content[at] ^= 1,
            Damage::Older(copy) => content.clone_from(&self.older[copy][file]),
        }
        files
    }

    /// Starts a damaged copy three times. Returns whether it was refused.
    fn check(&self, seat: &mut Seat, file: &Path, damage: Damage) -> bool {
        let dir = tempfile::tempdir().expect("a directory");
        seat.dir = dir.path().to_owned();
        fs::create_dir_all(seat.data().join("raft")).expect("created");
        let damaged = self.damaged(file, damage);
        for (name, content) in &damaged {
            fs::write(seat.data().join(name), content).expect("written");
        }
        let mut refused = false;
        for start in 1..=3 {
            let case = format!("{file:?} {damage:?}, start {start}");
            match seat.attempt() {
                Ok(_member) => assert_eq!(seat.ctl(&ALL_KEYS), self.keys, "{case}"),
                Err(refusal) => {
                    assert!(files(&seat.data()) == damaged, "{case} changed files: {refusal}");
                    // RocksDB doesn't always say which table has damaged metadata.
                    let is_table = file.extension().is_some_and(|ending| ending == "sst");
                    let is_listed = is_table
                        && matches!(damage, Damage::Flipped(_))
                        && refusal.contains("a file that it lists");
                    assert!(
                        is_listed || refusal.contains(&*file.to_string_lossy()),
                        "{case}: {refusal}"
                    );
                    assert!(refusal.contains("trireme kvstore rejoin"), "{case}: {refusal}");
                    refused = true;
                }
            }
        }
        refused
    }
}

#[derive(Debug, Clone, Copy)]
enum Damage {
    Removed,
    Cut(usize),
    /// The file keeps its length, but the writes from here on are lost.
    Zeroed(usize),
    Flipped(usize),
    Older(usize),
}

/// Where the records of a log file or a short manifest end.
fn record_ends(file: &Path, content: &[u8]) -> Vec<usize> {
    let (length_at, header, alignment) = match file.to_string_lossy() {
        name if name.ends_with(".raft") => (8, 24, 8),
        name if name.starts_with("MANIFEST") => (4, 7, 1),
        _ => return Vec::new(),
    };
    let next = |start: &usize| {
        let length = u16::from_le_bytes(*content.get(start + length_at..)?.first_chunk()?);
        (length > 0).then(|| (start + header + usize::from(length)).next_multiple_of(alignment))
    };
    std::iter::successors(next(&0), next).collect()
}

#[test]
fn a_damaged_store_has_all_its_data_or_is_refused_unchanged() {
    let samples = [false, true].map(Sample::write);
    let mut cases = Vec::new();
    for sample in &samples {
        for file in sample.files.keys() {
            cases.extend(
                sample
                    .damages(file)
                    .into_iter()
                    .map(|damage| (sample, file, damage)),
            );
        }
    }
    let is_full = std::env::var_os("TRIREME_FULL_MATRIX").is_some();
    let chosen = cases.into_iter().enumerate().filter(|(number, (.., damage))| {
        is_full || number % SAMPLE == 0 || matches!(damage, Damage::Zeroed(_))
    });
    let cases: Vec<_> = chosen.map(|(_, case)| case).collect();
    let work = |worker: usize| {
        let [mut seat] = Seat::cluster(Path::new(""));
        let own = cases.iter().skip(worker).step_by(WORKERS);
        own.filter(|(sample, file, damage)| sample.check(&mut seat, file, *damage))
            .count()
    };
    let refused: usize = std::thread::scope(|scope| {
        let workers: [_; WORKERS] = std::array::from_fn(|worker| scope.spawn(move || work(worker)));
        workers
            .into_iter()
            .map(|worker| worker.join().expect("all cases pass"))
            .sum()
    });
    println!(
        "{} cases: {refused} refused, the others had all data",
        cases.len()
    );
    assert!(0 < refused && refused < cases.len());
}

#[test]
fn failed_starts_and_links_change_no_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let [seat] = Seat::cluster(dir.path());
    let member = seat.start();
    seat.ctl(&["put", "key", "value"]);
    assert!(
        seat.attempt()
            .is_err_and(|refusal| refusal.contains("another process"))
    );
    drop(member);
    let is_refused = |command: Command, reason: &str| {
        let before = files(dir.path());
        let refusal = outcome(command).err().expect(reason);
        assert!(
            refusal.contains(reason) && files(dir.path()) == before,
            "{refusal}"
        );
    };

    let busy = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut command = seat.command();
    command.arg(format!(
        "--listen-metrics-urls=http://{}",
        busy.local_addr().expect("bound")
    ));
    is_refused(command, "failed to listen");
    is_refused(rejoin(&seat), "have no quorum");

    fs::write(seat.data().join("20261228.log"), "foreign").expect("written");
    is_refused(seat.command(), "20261228.log");
    let foreign = dir.path().join("foreign");
    fs::rename(seat.data().join("20261228.log"), &foreign).expect("moved");
    let link = seat.data().join("raft/0000000000000002.raft");
    std::os::unix::fs::symlink(foreign, &link).expect("a link");
    is_refused(seat.command(), "isn't a regular file");
    fs::remove_file(link).expect("removed");

    let copy = dir.path().join("copy");
    succeed(Command::new("cp").arg("-al").arg(seat.data()).arg(&copy));
    let before = files(&copy);
    let _member = seat.start();
    seat.ctl(&["put", "key", "later"]);
    assert!(files(&copy) == before);
}

#[test]
fn an_interrupted_creation_is_repeated_beside_foreign_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let [seat] = Seat::cluster(dir.path());
    for inner in ["lost+found", "raft"] {
        fs::create_dir_all(seat.data().join(inner)).expect("created");
    }
    let foreign = [
        ".creating",
        "RESERVE",
        "lost+found/000007.sst",
        "notes.log",
        "raft/1.raft",
    ];
    for name in foreign.iter().chain(&["CURRENT", "MANIFEST-000001"]) {
        fs::write(seat.data().join(name), "torn").expect("written");
    }
    let mark = seat.data().join(".trireme-creating");
    fs::write(&mark, "foreign").expect("written");
    let before = files(&seat.data());
    assert!(seat.attempt().is_err() && files(&seat.data()) == before);

    fs::write(&mark, "Trireme is creating a store in this directory.\n").expect("written");
    drop(seat.start());
    assert!(!mark.exists());
    kvstore_storage_rocksdb::verify_store(&seat.data()).expect("a sound store");
    kvstore_storage::remove_store(&seat.data()).expect("removed");
    assert_eq!(
        files(&seat.data()).into_keys().collect::<Vec<_>>(),
        foreign.map(PathBuf::from)
    );
}

pub fn rejoin(seat: &Seat) -> Command {
    let mut command = kvstore();
    command.arg("rejoin").args(seat.command().get_args());
    command
}

#[test]
fn a_damaged_member_rejoins_with_a_new_id_but_only_beside_a_quorum() {
    let dir = tempfile::tempdir().expect("a directory");
    let seats = Seat::cluster(dir.path());
    let [_first, second, third] = start_all(&seats);
    let seat = &seats[2];
    let listed = || seat.ctl(&["member", "list"]);
    let former = listed().lines().find(|line| line.contains("m2")).expect("listed")[..12].to_owned();
    seat.ctl(&["put", "key", "value"]);
    drop((second, third));
    fs::remove_file(seat.data().join("CURRENT")).expect("removed");
    let mut damaged = files(&seat.data());
    // It looks for a quorum for five seconds and four election timeouts.
    let mut impatient = rejoin(seat);
    impatient.arg("--election-timeout=500");
    assert!(outcome(impatient).is_err_and(|refusal| refusal.contains("have no quorum")));
    assert!(files(&seat.data()) == damaged);

    let _second = seats[1].start();
    fs::write(seat.data().join("RESERVE"), "foreign").expect("written");
    drop(outcome(rejoin(seat)).expect("rejoins"));
    let _third = seat.start();
    assert_eq!(seat.ctl(&["get", "key", "--consistency=s"]), "key\nvalue\n");
    assert!(listed().lines().count() == 3 && !listed().contains(&former));
    damaged.remove(Path::new("RESERVE"));
    assert!(files(&seat.data().join("damaged-1")) == damaged);
    assert_eq!(fs::read(seat.data().join("RESERVE")).expect("kept"), b"foreign");
}

#[test]
fn a_large_store_is_verified_after_its_start_and_then_refused_until_it_is_sound() {
    let dir = tempfile::tempdir().expect("a directory");
    let [seat] = Seat::cluster(dir.path());
    let member = seat.start();
    let noise = dir.path().join("noise");
    let mut state = 1_u64;
    for number in 0..24 {
        let words = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 32) as u32
        });
        let value: Vec<_> = words.take(1 << 18).flat_map(u32::to_be_bytes).collect();
        fs::write(&noise, value).expect("written");
        let input = fs::File::open(&noise).expect("opened");
        succeed(seat.etcdctl().args(["put", &format!("k{number}")]).stdin(input));
    }
    let keys = seat.ctl(&["get", "", "--prefix", "--keys-only"]);
    assert_eq!(member.terminate(), Some(0));

    // A start doesn't need the versions in the middle of a table.
    let is_table = |name: &PathBuf| name.extension().is_some_and(|ending| ending == "sst");
    let tables = files(&seat.data()).into_iter().filter(|(name, _)| is_table(name));
    let (name, sound) = tables.max_by_key(|(_, content)| content.len()).expect("a table");
    let mut damaged = sound.clone();
    damaged[sound.len() / 2] ^= 1;
    let table = seat.data().join(&name);
    fs::write(&table, damaged).expect("written");
    let is_refused = |depth| RocksOptions::default().verify(&seat.data(), None, depth).is_err();
    assert!(is_refused(Depth::Whole) && !is_refused(Depth::Bounded));

    let member = Member::start(seat.command());
    assert!(wait(|| member.says("the member failed")));
    assert!(member.says(&name.to_string_lossy()));
    drop(member);
    let before = files(&seat.data());
    let refusal = seat.attempt().err().expect("a refusal");
    assert!(refusal.contains(&*name.to_string_lossy()), "{refusal}");
    assert!(refusal.contains("trireme kvstore rejoin"), "{refusal}");
    assert!(files(&seat.data()) == before);

    fs::write(&table, sound).expect("written");
    let member = seat.start();
    assert_eq!(seat.ctl(&["get", "", "--prefix", "--keys-only"]), keys);
    assert_eq!(member.terminate(), Some(0));
    let member = seat.start();
    assert!(wait(|| member.says("verified the store's tables")));
}
