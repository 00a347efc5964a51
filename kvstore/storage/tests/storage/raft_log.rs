//! The Raft log against a model: random changes, and crashes that keep any part of what wasn't synced.

#![allow(clippy::unwrap_used)]

use kvstore_core::{APPLIED_KEY, Batch, Space};
use kvstore_storage::{Engine, LogBug, MemoryDisk, MemoryEngine, RaftLog, StorageError, applied};
use proptest::prelude::*;
use proptest::test_runner::{Config, FileFailurePersistence, TestCaseError, TestRunner};
use prost::Message as _;
use proto::raftpb::{Applied, Entry, LeaderId, LogId, Vote, entry::Payload};
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone)]
enum Step {
    /// Adds entries with commands of this size.
    Append(usize, usize),
    /// Removes up to this number of uncommitted entries.
    Truncate(u64),
    Vote,
    /// Commits and applies up to this number of entries.
    Apply(u64),
    /// Purges all but this number of applied entries.
    Purge(u64),
    /// Makes the state durable.
    Flush,
    Write,
    Sync,
    /// Loses what isn't durable, except for a part that this number selects.
    Crash(usize),
    /// Ends the process, and keeps the page cache.
    Restart,
    /// The same, after a sync that has failed.
    FailedSync,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (1..6_usize, prop_oneof![0..200_usize, 3_000..9_000_usize]).prop_map(|(n, size)| Step::Append(n, size)),
        1 => (0..5_u64).prop_map(Step::Truncate),
        1 => Just(Step::Vote),
        5 => (0..8_u64).prop_map(Step::Apply),
        2 => (0..6_u64).prop_map(Step::Purge),
        1 => Just(Step::Flush),
        1 => Just(Step::Write),
        4 => Just(Step::Sync),
        1 => any::<u16>().prop_map(|part| Step::Crash(part.into())),
        1 => prop_oneof![Just(Step::Restart), Just(Step::FailedSync)],
    ]
}

/// Every other length can't be compressed.
fn command(term: u64, size: usize) -> Vec<u8> {
    let mut state = term;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_be_bytes()
    });
    if size.is_multiple_of(2) {
        vec![term as u8; size]
    } else {
        noise.flatten().take(size).collect()
    }
}

/// What the log should contain if nothing were ever purged.
#[derive(Debug, Clone, Default)]
struct Model {
    entries: Vec<Entry>,
    vote: Option<Vote>,
}

impl Model {
    fn id(&self, index: u64) -> Option<LogId> {
        let at = usize::try_from(index.checked_sub(1)?).ok()?;
        self.entries.get(at)?.id
    }
}

struct World {
    disk: MemoryDisk,
    engine: Arc<dyn Engine>,
    log: RaftLog,
    bug: LogBug,
    /// The contents after each change since the last sync. The first one is durable.
    models: Vec<Model>,
    committed: u64,
    term: u64,
}

impl World {
    fn new(bug: LogBug) -> Self {
        let disk = MemoryDisk::new();
        let engine: Arc<dyn Engine> = Arc::new(disk.open(Duration::ZERO));
        let log = RaftLog::open_with(&engine, bug).unwrap();
        Self {
            disk,
            engine,
            log,
            bug,
            models: vec![Model::default()],
            committed: 0,
            term: 1,
        }
    }

    fn model(&self) -> &Model {
        self.models.last().unwrap()
    }

    fn change(&mut self, change: impl FnOnce(&mut Model)) {
        let mut model = self.model().clone();
        change(&mut model);
        self.models.push(model);
    }

    fn run(&mut self, step: &Step) -> Result<(), TestCaseError> {
        let last = self.model().entries.len() as u64;
        match *step {
            Step::Append(count, size) => {
                let entries: Vec<Entry> = (1..=count as u64)
                    .map(|number| Entry {
                        id: Some(LogId {
                            term: self.term,
                            index: last + number,
                        }),
                        payload: Some(Payload::Command(command(self.term, size).into())),
                    })
                    .collect();
                self.log.append(entries.clone()).unwrap();
                // A write may contain any of the frames that it is made of.
                for entry in entries {
                    self.change(|model| model.entries.push(entry));
                }
            }
            Step::Truncate(count) => {
                let kept = last.saturating_sub(count).max(self.committed);
                self.log.truncate_after(self.model().id(kept)).unwrap();
                self.term += 1;
                self.change(|model| model.entries.truncate(kept as usize));
            }
            Step::Vote => {
                self.term += 1;
                let vote = Vote {
                    leader: Some(LeaderId {
                        term: self.term,
                        node: 1,
                    }),
                    committed: false,
                };
                self.log.set_vote(vote).unwrap();
                self.change(|model| model.vote = Some(vote));
            }
            Step::Apply(count) => {
                self.committed = (self.committed + count).min(last);
                if let Some(id) = self.model().id(self.committed) {
                    let applied = Applied {
                        log_id: Some(id),
                        membership: None,
                    };
                    let mut batch = Batch::default();
                    batch.put(Space::Meta, APPLIED_KEY, applied.encode_to_vec());
                    self.engine.write(&batch).unwrap();
                }
            }
            Step::Purge(kept) => {
                if let Some(id) = self.model().id(self.committed.saturating_sub(kept)) {
                    self.log.purge(id).unwrap();
                }
            }
            Step::Flush => self.engine.sync().unwrap(),
            Step::Write => self.log.write().unwrap(),
            Step::Sync => {
                self.log.sync().unwrap();
                self.models.drain(..self.models.len() - 1);
            }
            Step::Crash(part) => {
                self.disk.survive(part % (self.disk.unsynced() + 1));
                return self.reopen(self.disk.open(Duration::ZERO));
            }
            Step::Restart => return self.reopen(self.disk.reopen(Duration::ZERO)),
            Step::FailedSync => {
                self.disk.fail_syncs();
                // It succeeds if there is nothing to sync.
                let _failed = self.log.sync();
                self.disk.heal();
                return self.run(&Step::Restart);
            }
        }
        self.check_readers()
    }

    /// Readers see every change at once.
    fn check_readers(&self) -> Result<(), TestCaseError> {
        let purged = self.log.purged().map_or(0, |id| id.index);
        let found = self.log.read(0, u64::MAX, usize::MAX).unwrap();
        prop_assert_eq!(&found[..], &self.model().entries[purged as usize..]);
        prop_assert_eq!(self.log.last(), found.last().and_then(|entry| entry.id));
        Ok(())
    }

    /// The log is as it was after one of the changes, and continues the state.
    fn reopen(&mut self, engine: MemoryEngine) -> Result<(), TestCaseError> {
        self.engine = Arc::new(engine);
        let opened = RaftLog::open_with(&self.engine, self.bug);
        prop_assert!(opened.is_ok(), "{:?}", opened.err());
        self.log = opened.unwrap();
        let state = applied(&*self.engine.view()).unwrap().log_id;
        let state_index = state.map_or(0, |id| id.index);
        let purged = self.log.purged().map_or(0, |id| id.index);
        prop_assert!(purged <= state_index, "purged {purged}, applied {state_index}");
        let found = self.log.read(0, u64::MAX, usize::MAX).unwrap();
        let same = |model: &Model| {
            let rest = model.entries.get(purged as usize..).unwrap_or_default();
            let replaced = found.is_empty() && purged == state_index && model.id(state_index) != state;
            model.vote == self.log.vote() && (rest == found || replaced)
        };
        prop_assert!(
            self.models.iter().any(same),
            "purged {purged}, found {:?}",
            found.len()
        );
        let mut model = self.model().clone();
        model.entries.truncate(purged as usize);
        model.entries.extend(found);
        model.vote = self.log.vote();
        self.models = vec![model];
        self.committed = state_index;
        self.term += 1;
        Ok(())
    }
}

fn explore(bug: LogBug, cases: u32) -> Result<(), String> {
    let mut runner = TestRunner::new_with_rng(
        Config {
            cases,
            failure_persistence: Some(Box::new(FileFailurePersistence::Off)),
            ..Config::default()
        },
        proptest::test_runner::TestRng::deterministic_rng(proptest::test_runner::RngAlgorithm::ChaCha),
    );
    runner
        .run(&prop::collection::vec(step(), 1..120), |steps| {
            let mut world = World::new(bug);
            for step in &steps {
                world.run(step)?;
            }
            world.run(&Step::Crash(7))
        })
        .map_err(|error| error.to_string())
}

#[test]
fn it_is_a_prefix_of_its_changes_after_any_crash() {
    explore(LogBug::None, 1_000).unwrap();
}

#[test]
fn what_a_restart_reads_after_a_failed_sync_survives_a_power_failure() {
    let mut world = World::new(LogBug::None);
    let before = [Step::Append(1, 101), Step::Sync];
    let failing = [Step::Vote, Step::Append(1, 3_001), Step::FailedSync];
    let after = [Step::Append(1, 101), Step::Sync, Step::Crash(0)];
    for step in before.iter().chain(&failing).chain(&after) {
        world.run(step).unwrap();
    }
    assert_eq!(world.log.last().map(|id| id.index), Some(3));
    assert!(world.log.vote().is_some());
}

#[test]
fn a_member_that_gives_up_its_data_keeps_its_promises_wherever_it_is_interrupted() {
    let committed = LogId { term: 2, index: 50 };
    let mut outcomes = Vec::new();
    for operations in 0.. {
        let mut world = World::new(LogBug::None);
        world.run(&Step::Vote).unwrap();
        for _ in 0..6 {
            for step in [
                Step::Append(1, 8_999),
                Step::Apply(1),
                Step::Flush,
                Step::Purge(4),
                Step::Sync,
            ] {
                world.run(&step).unwrap();
            }
        }
        let vote = world.log.vote();
        let last = world.log.last();
        for (term, index) in [(2, 6), (1, 50), (3, 50)] {
            assert!(!world.log.clone().give_up_data(LogId { term, index }).unwrap());
        }
        world.disk.fail_after(operations);
        let is_done = world.log.give_up_data(committed).is_ok();
        world.disk.heal();

        let engine: Arc<dyn Engine> = Arc::new(world.disk.open(Duration::ZERO));
        kvstore_storage::layout::inspect(&engine).unwrap();
        let log = RaftLog::open(&engine).unwrap();
        let state = applied(&*engine.view()).unwrap().log_id;
        assert_eq!(log.vote(), vote);
        assert!(log.awaited() == Some(committed) || log.last() == last);
        assert_eq!(log.last().or(log.purged()), state);
        outcomes.push((log.awaited().is_some(), state.is_some()));
        if is_done {
            assert_eq!(engine.log_files().list().unwrap().len(), 1);
            break;
        }
    }
    outcomes.dedup();
    assert_eq!(outcomes, [(false, true), (true, true), (true, false)]);
}

#[test]
fn known_bugs_are_found() {
    for bug in [LogBug::PurgesTooEarly, LogBug::ReusesTooEarly] {
        explore(bug, 1_000).expect_err("finds it");
    }
}

#[test]
fn a_log_that_does_not_continue_the_state_is_refused() {
    let disk = MemoryDisk::new();
    let engine: Arc<dyn Engine> = Arc::new(disk.open(Duration::ZERO));
    let log = RaftLog::open(&engine).unwrap();
    log.purge(LogId { term: 1, index: 5 }).unwrap();
    log.sync().unwrap();
    let refused = RaftLog::open(&engine).err();
    std::assert_matches!(refused, Some(StorageError::Gap { state: 0, log: 5 }));
}

#[test]
fn purged_files_go_although_the_state_was_never_flushed() {
    let mut world = World::new(LogBug::None);
    for _ in 0..30 {
        for step in [Step::Append(1, 8_999), Step::Apply(1), Step::Purge(0), Step::Sync] {
            world.run(&step).unwrap();
        }
    }
    let files = world.engine.log_files().list().unwrap();
    assert!(files.len() <= 11, "{files:?}");
}
