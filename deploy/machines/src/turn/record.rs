//! The record of the turn, and the rules by which it changes. Machines with 0.4.0 read and write it too.

use serde::{Deserialize, Serialize};
use trireme_host::process::Identity;

/// A turn expires if it isn't renewed for this long. Nobody can renew it while a server restarts itself.
pub const TURN_SECONDS: i64 = 900;
const MAX_SECONDS_AHEAD: i64 = 86_400;

/// A machine, and the digest of the release that it installs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub machine: String,
    pub release: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// Who has the turn, and for what. The turn expires at `until`, in seconds since the Unix epoch.
    holder: String,
    until: i64,
    /// The holder's process. It tells two commands on one machine apart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<Identity>,
    /// Whether the machine in `holder` has finished its upgrade attempt.
    over: bool,
    failed: Option<Attempt>,
    /// The digest of the last release that was installed successfully on a machine.
    proven: Option<String>,
}

/// Why a machine doesn't get the turn.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("{0} has the turn, which expires 15 minutes after its last renewal")]
    Taken(String),
    #[error("this machine's turn has expired")]
    Expired,
    #[error("the cluster's keys are being replaced; if `trireme keys rotate` was interrupted, run it again")]
    Rotating,
    #[error("this release has failed on {0}, so it isn't installed here. Upgrade {0} first, or use --force")]
    FailedOn(String),
}

impl Record {
    /// No machine takes a turn that ends in the far future, even with a clock that is somewhat ahead.
    pub fn is_taken(&self, now: i64) -> bool {
        !self.over && (now..now + MAX_SECONDS_AHEAD).contains(&self.until)
    }

    pub fn holder(self, now: i64) -> Option<String> {
        self.is_taken(now).then_some(self.holder)
    }

    pub fn is_held_by(&self, attempt: &Attempt, now: i64) -> bool {
        self.is_taken(now) && self.holder == attempt.machine
    }

    pub fn has_proven(&self, attempt: &Attempt) -> bool {
        self.proven.as_ref() == Some(&attempt.release)
    }

    /// Returns the record with which the machine takes or renews its turn, or `None` if it needs no turn.
    pub fn take(&self, attempt: &Attempt, is_node: bool, now: i64) -> Result<Option<Self>, Refusal> {
        // A failed release is blocked everywhere except on the machine where it failed, which may retry.
        let failed = self.failed.as_ref();
        let failed = failed.filter(|failed| failed.release == attempt.release);
        if let Some(failed) = failed.filter(|failed| failed.machine != attempt.machine) {
            return Err(Refusal::FailedOn(failed.machine.clone()));
        }
        if is_node && self.has_proven(attempt) {
            return Ok(None);
        }
        if self.is_taken(now) && self.holder != attempt.machine {
            return Err(Refusal::Taken(self.holder.clone()));
        }
        Ok(Some(Self {
            holder: attempt.machine.clone(),
            until: now + TURN_SECONDS,
            over: false,
            ..self.clone()
        }))
    }

    /// Returns the record with the outcome of an attempt. Another machine's turn isn't affected.
    pub fn finish(mut self, attempt: &Attempt, outcome: Outcome) -> Self {
        if self.holder == attempt.machine {
            (self.over, self.until) = (true, 0);
        }
        match outcome {
            Outcome::Worked => {
                self.proven = Some(attempt.release.clone());
                self.failed.take_if(|failed| failed == attempt);
            }
            Outcome::Failed => self.failed = Some(attempt.clone()),
            Outcome::NotTried => {}
        }
        self
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Worked,
    Failed,
    NotTried,
}

#[cfg(test)]
mod tests {
    use super::{Attempt, Outcome, Record, Refusal, TURN_SECONDS};

    fn attempt(machine: &str, release: &str) -> Attempt {
        Attempt {
            machine: machine.to_owned(),
            release: release.to_owned(),
        }
    }

    fn taken() -> Record {
        Record::default()
            .take(&attempt("a", "2"), false, 100)
            .expect("free")
            .expect("a turn")
    }

    #[test]
    fn servers_go_one_at_a_time_and_nodes_together_after_the_first() {
        for is_node in [false, true] {
            let waits = taken().take(&attempt("b", "2"), is_node, 101);
            assert_eq!(waits, Err(Refusal::Taken("a".to_owned())));
        }
        assert!(
            taken()
                .take(&attempt("b", "2"), false, 101 + TURN_SECONDS)
                .is_ok()
        );
        let done = taken().finish(&attempt("a", "2"), Outcome::Worked);
        assert_eq!(done.take(&attempt("b", "2"), true, 111), Ok(None));
        let second = done
            .take(&attempt("b", "2"), false, 111)
            .expect("free")
            .expect("a turn");
        assert!(second.take(&attempt("c", "2"), false, 112).is_err());
    }

    #[test]
    fn a_failed_release_stops_the_others_until_it_has_worked_on_that_machine() {
        let failed = taken().finish(&attempt("a", "2"), Outcome::Failed);
        let stop = Err(Refusal::FailedOn("a".to_owned()));
        for is_node in [false, true] {
            assert_eq!(failed.take(&attempt("b", "2"), is_node, 1_000_000), stop);
        }
        let other = failed
            .take(&attempt("b", "3"), false, 111)
            .expect("another release")
            .expect("a turn");
        let other = other.finish(&attempt("b", "3"), Outcome::Worked);
        assert_eq!(other.take(&attempt("c", "2"), false, 113), stop);

        let again = failed
            .take(&attempt("a", "2"), false, 111)
            .expect("the same machine")
            .expect("a turn");
        assert_eq!(again.take(&attempt("b", "2"), false, 112), stop);
        let mended = again.finish(&attempt("a", "2"), Outcome::Worked);
        assert!(mended.take(&attempt("b", "2"), false, 114).is_ok());
    }

    #[test]
    fn a_turn_is_respected_unless_it_is_endless() {
        let record: Record = serde_json::from_str(r#"{"holder": "a", "until": 200}"#).expect("a record");
        assert!(record.take(&attempt("b", "2"), false, 199).is_err());
        let endless = Record {
            until: i64::MAX,
            ..record
        };
        assert!(endless.take(&attempt("b", "2"), true, 199).is_ok());
    }
}
