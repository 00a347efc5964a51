use crate::{Duty, Effect, Ending, Journal, Layout, Leaders, Machines, Plan, Record, Source, conduct};
use futures::FutureExt as _;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SCENARIO: &str = "
rest: 5s
faults:
- {fault: kill, target: leader, for: 10s}
- {fault: pause, target: leader, overlap: 2s, for: 3s}
- {fault: pause, target: 'machine:server-1', overlap: 1s, for: 3s}
- {fault: kill, target: node, for: 1s}
";

/// A fake cluster of three servers. After each kill, the next machine becomes the leader.
struct Fake {
    journal: Journal,
    calls: RefCell<Vec<String>>,
    leader: Cell<usize>,
    /// The cluster is unhealthy until this time.
    recovers_at: Duration,
    on_pause: fn() -> Result<(), &'static str>,
}

impl Fake {
    fn new() -> Self {
        Self {
            journal: Journal::new(Instant::now(), |_| {}),
            calls: RefCell::default(),
            leader: Cell::new(0),
            recovers_at: Duration::ZERO,
            on_pause: || Ok(()),
        }
    }

    fn note(&self, call: &str) {
        let second = self.journal.now().as_secs();
        self.calls.borrow_mut().push(format!("{second} {call}"));
    }

    async fn run(&self, interrupt_after: u64) -> Result<Ending, &'static str> {
        let layout = Layout::stacked(3);
        let plan = Plan::from_scenario(SCENARIO.as_bytes(), None, &layout).unwrap();
        let interrupt = sleep(Duration::from_secs(interrupt_after));
        conduct(
            &plan,
            &layout,
            self,
            &self.journal,
            Duration::from_secs(60),
            interrupt,
        )
        .await
    }

    fn last_call(&self) -> String {
        self.calls.borrow().last().unwrap().clone()
    }
}

impl Machines for Fake {
    type Error = &'static str;
    type Trouble = &'static str;

    async fn change(&self, before: &BTreeSet<Effect>, after: &BTreeSet<Effect>) -> Result<(), Self::Error> {
        for effect in before.difference(after) {
            self.note(&format!("end {effect:?}"));
        }
        for effect in after.difference(before) {
            self.note(&format!("begin {effect:?}"));
            match effect {
                Effect::Pause(_) => (self.on_pause)()?,
                _ => self.leader.set(self.leader.get() + 1),
            }
        }
        Ok(())
    }

    async fn heal(&self) -> Result<(), Self::Error> {
        self.note("heal");
        Ok(())
    }

    fn leaders(&self) -> Leaders {
        [(Duty::Store, self.leader.get())].into()
    }

    async fn health(&self) -> Result<(), Self::Trouble> {
        let is_well = self.journal.now() >= self.recovers_at;
        is_well.then_some(()).ok_or("a member lags")
    }
}

#[tokio::test(start_paused = true)]
async fn faults_follow_the_leader_and_wait_for_recovery() {
    let mut fake = Fake::new();
    fake.recovers_at = Duration::from_secs(40);
    assert_eq!(fake.run(1000).await, Ok(Ending::Finished));
    let calls = "5 begin Kill(0), 7 begin Pause(1), 10 end Pause(1), 15 end Kill(0), \
                 40 begin Kill(3), 41 end Kill(3), 71 heal";
    assert_eq!(fake.calls.borrow().join(", "), calls);
    let record = fake.journal.record();
    assert_eq!(
        record.skipped,
        [(3, "the fault's target is already down".to_owned())]
    );
    let alone: Vec<bool> = record.incidents.iter().map(|incident| incident.alone).collect();
    assert_eq!((alone, record.leaders.len()), (vec![true, false, true], 3));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_does_not_recover_gets_no_further_fault() {
    let mut fake = Fake::new();
    fake.recovers_at = Duration::MAX;
    assert_eq!(fake.run(1000).await, Ok(Ending::Unrecovered));
    let record = fake.journal.record();
    assert_eq!(record.unrecovered.as_deref(), Some("a member lags"));
    assert_eq!(
        (record.incidents.len(), fake.last_call()),
        (2, "75 heal".to_owned())
    );
}

#[tokio::test(start_paused = true)]
async fn every_way_out_heals() {
    let fake = Fake::new();
    assert_eq!(fake.run(6).await, Ok(Ending::Interrupted));
    assert_eq!(fake.last_call(), "6 heal");
    assert!(fake.journal.record().incidents[0].until.is_some());

    let mut fake = Fake::new();
    fake.on_pause = || Err("refused");
    assert_eq!(fake.run(1000).await, Err("refused"));
    assert_eq!(fake.last_call(), "7 heal");

    let mut fake = Fake::new();
    fake.on_pause = || panic!("a bug");
    assert!(AssertUnwindSafe(fake.run(1000)).catch_unwind().await.is_err());
    assert_eq!(fake.last_call(), "7 heal");
}

/// Runs the scenario beside an observer whose attempt with this number fails, ten times a second.
async fn observed(source: Source, fails: fn(u64) -> bool) -> (Ending, Record) {
    let fake = Fake::new();
    let series = fake.journal.add_series("web", source);
    let observing = async {
        for attempt in 0..u64::MAX {
            let from = fake.journal.now();
            sleep(Duration::from_millis(100)).await;
            fake.journal
                .note(series, from, fails(attempt).then(|| "500".to_owned()));
        }
    };
    tokio::select! {
        ending = fake.run(1000) => (ending.unwrap(), fake.journal.record()),
        () = observing => unreachable!(),
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_fault_waits_until_the_application_is_steady() {
    let (ending, record) = observed(Source::Application, |attempt| attempt < 300 && attempt % 4 > 0).await;
    assert_eq!((ending, record.incidents[2].at.as_secs()), (Ending::Finished, 35));
    let (ending, record) = observed(Source::Application, |attempt| attempt % 40 == 0).await;
    assert_eq!(
        (ending, record.stays_broken, record.incidents.len()),
        (Ending::Broken, true, 2)
    );
}

#[tokio::test(start_paused = true)]
async fn no_fault_follows_a_failed_invariant_and_the_run_can_be_replayed() {
    let (ending, record) = observed(Source::Invariant, |attempt| attempt == 80).await;
    let (plan, numbers) = record.replay(&[]);
    assert_eq!((ending, numbers), (Ending::Broken, vec![1, 2]));
    assert_eq!(plan.lines()[1], "00:07.0 pause of leader:store for 3.0 s");
}

/// Runs one fault from second 10 to 12, with the default tail. The cluster is healthy at second 20.
/// `says` gets the second, and returns whether an attempt succeeds, or `None` if it can't tell.
async fn concluded(source: Source, start_time: u64, says: fn(u64) -> Option<bool>) -> (Ending, Record) {
    let mut fake = Fake::new();
    fake.recovers_at = Duration::from_secs(20);
    let journal = &fake.journal;
    let series = journal.add_series("db", source);
    journal.note_missing_pods(1, Some(Duration::from_secs(start_time)));
    let observing = async {
        loop {
            let from = journal.now();
            sleep(Duration::from_millis(500)).await;
            match says(from.as_secs()) {
                Some(holds) => journal.note(series, from, (!holds).then(|| "lost".to_owned())),
                None => journal.note_inconclusive(series, from, "no primary".to_owned()),
            }
        }
    };
    let layout = Layout::stacked(3);
    let plan =
        Plan::from_scenario(b"faults: [{fault: pause, target: node, for: 2s}]", None, &layout).unwrap();
    let limit = Duration::from_secs(60);
    tokio::select! {
        ending = conduct(&plan, &layout, &fake, journal, limit, std::future::pending()) => {
            (ending.unwrap(), journal.record())
        }
        () = observing => unreachable!(),
    }
}

#[tokio::test(start_paused = true)]
async fn the_tail_counts_from_the_recovery_and_ends_with_a_conclusive_check() {
    let (ending, _) = concluded(Source::Invariant, 0, |second| Some(second < 48)).await;
    assert_eq!(ending, Ending::Broken);
    let (ending, _) = concluded(Source::Invariant, 0, |second| (second > 90).then_some(false)).await;
    assert_eq!(ending, Ending::Broken);
    let (ending, record) = concluded(Source::Invariant, 0, |second| (second < 40).then_some(true)).await;
    assert_eq!((ending, record.end.as_secs()), (Ending::Finished, 110));
    assert!(!record.series[0].has_told_since(record.watched_until.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn workloads_must_become_ready_in_time_and_be_so_at_the_end() {
    let stays_unready = async |start_time, says| {
        concluded(Source::Workloads, start_time, says)
            .await
            .1
            .stays_unready
    };
    assert!(!stays_unready(0, |second| Some(second > 60)).await);
    assert!(stays_unready(0, |second| Some(second > 90)).await);
    assert!(!stays_unready(30, |second| Some(second > 90)).await);
    // A crashing container is ready for a moment after each start.
    assert!(stays_unready(0, |second| Some(second % 10 < 2)).await);
    assert!(stays_unready(0, |second| Some(second % 30 < 20)).await);
    assert!(stays_unready(0, |second| Some(second < 40)).await);
    assert!(!stays_unready(0, |_| None).await);
}
