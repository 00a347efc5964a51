//! The progress of a world, shared between the world and the clients in it.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Stages only move forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Stage {
    /// Clients work, faults happen.
    #[default]
    Trouble,
    /// The last fault has ended. Clients are still working.
    Healed,
    /// Clients stop, and what is unfinished must become finished.
    Quiet,
    /// All checks are complete.
    Done,
}

/// The additional writes that a fault asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Load {
    #[default]
    None,
    /// Many large values, which make the state grow.
    Ballast,
    /// As many small values.
    Small,
}

/// The newest term that a member has reported.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Term {
    pub number: u64,
    /// When it was first reported.
    pub since: Duration,
}

#[derive(Debug, Default)]
struct State {
    stage: Stage,
    /// Whether the store or cluster is up. There are no faults before.
    up: bool,
    leader: Option<&'static str>,
    term: Term,
    load: Load,
    forbids_transfers: bool,
    /// Number of clients that may still make requests.
    at_work: usize,
    /// The revision that each recorder has reached.
    recorded: BTreeMap<&'static str, i64>,
}

/// The stage of a simulation and the progress of its clients. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RunState(Arc<Mutex<State>>);

impl RunState {
    pub fn stage(&self) -> Stage {
        self.with(|state| state.stage)
    }

    pub fn enter(&self, stage: Stage) {
        self.with(|state| state.stage = state.stage.max(stage));
    }

    /// Whether clients continue to work.
    pub fn working(&self) -> bool {
        self.stage() < Stage::Quiet
    }

    /// Runs `client`, which counts as working from this call until it ends.
    /// Its last request may come long after the clients were told to stop.
    pub fn run_client<F: Future<Output = ()>>(&self, client: F) -> impl Future<Output = ()> + use<F> {
        self.with(|state| state.at_work += 1);
        let run_state = self.clone();
        async move {
            client.await;
            run_state.with(|state| state.at_work -= 1);
        }
    }

    /// The number of clients that are still working.
    pub fn at_work(&self) -> usize {
        self.with(|state| state.at_work)
    }

    /// Faults may begin.
    pub fn set_up(&self) {
        self.with(|state| state.up = true);
    }

    pub fn is_up(&self) -> bool {
        self.with(|state| state.up)
    }

    pub fn name_leader(&self, leader: Option<&'static str>) {
        self.with(|state| state.leader = leader);
    }

    /// The last known leader.
    pub fn leader(&self) -> Option<&'static str> {
        self.with(|state| state.leader)
    }

    pub(crate) fn note_term(&self, number: u64, since: Duration) {
        if number > self.term().number {
            self.with(|state| state.term = Term { number, since });
        }
    }

    pub(crate) fn term(&self) -> Term {
        self.with(|state| state.term)
    }

    pub(crate) fn set_load(&self, load: Load) {
        self.with(|state| state.load = load);
    }

    pub(crate) fn load(&self) -> Load {
        self.with(|state| state.load)
    }

    /// Tells the operator whether to leave the leader alone.
    pub(crate) fn forbid_transfers(&self, forbid: bool) {
        self.with(|state| state.forbids_transfers = forbid);
    }

    pub(crate) fn forbids_transfers(&self) -> bool {
        self.with(|state| state.forbids_transfers)
    }

    pub fn recorded(&self, member: &'static str, revision: i64) {
        self.with(|state| {
            let reached = state.recorded.entry(member).or_insert(0);
            *reached = (*reached).max(revision);
        });
    }

    /// The revision that all `recorders` have reached. What came before isn't needed any more.
    pub fn all_recorded(&self, recorders: usize) -> i64 {
        self.with(|state| {
            if state.recorded.len() < recorders {
                return 0;
            }
            state.recorded.values().copied().min().unwrap_or(0)
        })
    }

    /// The revision that the recorder of `member` has reached.
    pub fn recorded_of(&self, member: &str) -> i64 {
        self.with(|state| state.recorded.get(member).copied().unwrap_or(0))
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.0.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::{RunState, Stage};

    /// The last checks wait for this count. Otherwise a late write would have a revision that no
    /// recorder knows.
    #[tokio::test]
    async fn a_client_is_at_work_until_its_last_request_has_ended() {
        let run_state = RunState::default();
        let client = run_state.run_client(async {
            tokio::task::yield_now().await;
            assert_eq!(run_state.at_work(), 1);
        });
        run_state.enter(Stage::Quiet);
        assert_eq!(run_state.at_work(), 1);
        client.await;
        assert_eq!(run_state.at_work(), 0);
    }
}
