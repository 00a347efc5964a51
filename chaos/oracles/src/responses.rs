//! The API's responses are linearizable with what was stored: a success is exactly one revision, a rejection
//! is none and fits a state of the object during the call, and a call with an unknown outcome is at most one.
//!
//! Source: `docs/reference/using-api/api-concepts` of Kubernetes, "updates to existing resources" and
//! "resource versions". kube-apiserver never repeats a write that may have been sent (`isSafeRetryMutableRPC`
//! in etcd's `client/v3/retry.go`).

use crate::editor::{Call, Edit, LIST, Reply, TALLY};
use crate::fields::text;
use crate::{Breach, CONFIG_MAPS, Change};
use serde_json::Value;
use std::collections::BTreeMap;

const INVARIANT: &str = "the API's responses agree with what was stored";

/// Checks the calls against the history. `changes` must include every revision that a call returned.
pub fn check(changes: &[Change], namespace: &str, calls: &[Call]) -> Result<(), Breach> {
    for name in [TALLY, LIST] {
        let key = format!("{CONFIG_MAPS}{namespace}/{name}");
        let object = Object {
            name,
            changes: changes.iter().filter(|change| change.key == key).collect(),
            calls: calls.iter().filter(|call| call.object == name).collect(),
        };
        object.check()?;
    }
    Ok(())
}

/// The history of one object. Its state number `n` is the one after `n` changes.
struct Object<'a> {
    name: &'static str,
    changes: Vec<&'a Change>,
    calls: Vec<&'a Call>,
}

impl Object<'_> {
    fn violation(&self, what: &str) -> Breach {
        Breach::new(INVARIANT, format!("{}: {what}", self.name))
    }

    fn check(&self) -> Result<(), Breach> {
        let makers = self.makers()?;
        let told: Vec<Option<usize>> = self.calls.iter().map(|call| self.state_told(call)).collect();
        for (call, state) in self.calls.iter().zip(&told) {
            // The newest state that a recorder or a user knew before the call, and the newest one that was
            // requested before its end.
            let recorded = self.changes.iter().rposition(|change| change.at < call.called);
            let earlier = self
                .calls
                .iter()
                .zip(&told)
                .filter(|(other, _)| other.returned < call.called);
            let oldest = earlier.filter_map(|(_, state)| *state).max();
            let oldest = oldest.max(recorded.map(|index| index + 1)).unwrap_or(0);
            let newest = makers
                .iter()
                .take_while(|maker| maker.called <= call.returned)
                .count();
            let mut states = (oldest..=newest).map(|number| self.state(number));
            let fits = match (&call.edit, &call.reply) {
                (Edit::Get, Reply::Object(_)) => {
                    state.is_some_and(|state| (oldest..=newest).contains(&state))
                }
                (_, Reply::Object(_) | Reply::Deleted(_)) => state.is_some_and(|state| state > oldest),
                (Edit::Create, Reply::Rejected(409)) => states.any(|state| state.is_some()),
                (Edit::Replace(from), Reply::Rejected(409)) => {
                    (oldest..=newest).any(|n| self.version(n) != *from)
                }
                (Edit::Create, _) => true,
                (_, Reply::Rejected(404)) => states.any(|state| state.is_none()),
                _ => true,
            };
            if !fits {
                let oldest = self.version(oldest);
                let newest = self.version(newest);
                return Err(self.violation(&format!(
                    "{} fits no state from revision {oldest} to {newest}",
                    describe(call)
                )));
            }
        }
        Ok(())
    }

    /// The call that made each change.
    fn makers(&self) -> Result<Vec<&Call>, Breach> {
        let mut succeeded: BTreeMap<usize, &Call> = BTreeMap::new();
        let is_success = |call: &&&Call| matches!(call.reply, Reply::Object(_) | Reply::Deleted(_));
        for call in self
            .calls
            .iter()
            .filter(is_success)
            .filter(|call| call.edit != Edit::Get)
        {
            let state = self.state_told(call).filter(|state| self.can_make(call, *state));
            let state =
                state.ok_or_else(|| self.violation(&format!("{} was never stored", describe(call))))?;
            if let Some(other) = succeeded.insert(state, call) {
                return Err(self.violation(&format!(
                    "one write was stored for {} and {}",
                    describe(other),
                    describe(call)
                )));
            }
        }
        let mut unknown: Vec<&Call> = self.calls.clone();
        unknown.retain(|call| call.reply == Reply::Unknown);
        let maker = |state: usize| {
            if let Some(call) = succeeded.get(&state) {
                return Ok(*call);
            }
            // Taking the earliest call leaves the most for later changes.
            let index = unknown.iter().position(|call| self.can_make(call, state));
            index.map(|index| unknown.remove(index)).ok_or_else(|| {
                let last = self.calls.iter().rfind(|call| self.can_make(call, state));
                self.violation(&format!(
                    "revision {} was written by a call that was rejected or has written another one, such as {}",
                    self.version(state),
                    last.map_or("none".to_owned(), |call| describe(call))
                ))
            })
        };
        (1..=self.changes.len()).map(maker).collect()
    }

    /// Whether `call` requested the change that led to this state, and began early enough to cause it.
    fn can_make(&self, call: &Call, state: usize) -> bool {
        let change = self.changes[state - 1];
        call.called <= change.at
            && match (&call.edit, &change.before, &change.after) {
                (Edit::Create, None, Some(_)) | (Edit::Delete, Some(_), None) => true,
                (Edit::Replace(from), Some(_), Some(_)) => self.version(state - 1) == *from,
                (Edit::Patch(mark), Some(_), Some(after)) => text(after, "/data/by") == mark,
                _ => false,
            }
    }

    /// The state that a successful response shows, if it was ever stored.
    fn state_told(&self, call: &Call) -> Option<usize> {
        let shows = |change: &&Change| match (&call.reply, &change.before, &change.after) {
            (Reply::Object(told), _, Some(stored)) => {
                text(told, "/metadata/resourceVersion").parse() == Ok(change.revision)
                    && ["/data", "/metadata/uid", "/metadata/finalizers"]
                        .iter()
                        .all(|pointer| told.pointer(pointer) == stored.pointer(pointer))
            }
            (Reply::Deleted(uid), Some(gone), None) => text(gone, "/metadata/uid") == uid,
            _ => false,
        };
        self.changes.iter().position(shows).map(|index| index + 1)
    }

    fn state(&self, number: usize) -> Option<&Value> {
        self.changes[number.checked_sub(1)?].after.as_ref()
    }

    fn version(&self, number: usize) -> i64 {
        number
            .checked_sub(1)
            .map_or(0, |index| self.changes[index].revision)
    }
}

fn describe(call: &Call) -> String {
    let reply = match &call.reply {
        Reply::Object(object) => format!("version {}", text(object, "/metadata/resourceVersion")),
        reply => format!("{reply:?}"),
    };
    let Call {
        user,
        edit,
        called,
        returned,
        ..
    } = call;
    format!("{edit:?} of {user} ({called:?} to {returned:?}, response {reply})")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::time::Duration;

    fn tally(revision: u64, by: &str) -> Value {
        json!({"metadata": {"resourceVersion": revision.to_string()}, "data": {"by": by}})
    }

    /// A call from second `from` to second `to`.
    fn call(edit: Edit, reply: Reply, (from, to): (u64, u64)) -> Call {
        Call {
            user: "editor".to_owned(),
            object: TALLY,
            edit,
            reply,
            called: Duration::from_secs(from),
            returned: Duration::from_secs(to),
        }
    }

    /// The object is created at revision 10 and changed at each of `revisions`. A revision is also its time.
    fn accepts(revisions: &[u64], calls: &[Call]) -> bool {
        let change = |revision: &u64| Change {
            revision: revision.cast_signed(),
            at: Duration::from_secs(*revision),
            key: format!("{CONFIG_MAPS}default/{TALLY}"),
            before: (*revision > 10).then(|| json!({})),
            after: Some(tally(*revision, "a")),
        };
        let changes: Vec<Change> = [10].iter().chain(revisions).map(change).collect();
        let created = call(Edit::Create, stored(10), (9, 10));
        check(&changes, "default", &[&[created], calls].concat()).is_ok()
    }

    fn stored(revision: u64) -> Reply {
        Reply::Object(tally(revision, "a"))
    }

    #[test]
    fn only_one_of_two_equal_replacements_succeeds() {
        let replace = |reply| call(Edit::Replace(10), reply, (19, 21));
        assert!(accepts(
            &[20],
            &[replace(stored(20)), replace(Reply::Rejected(409))]
        ));
        assert!(accepts(&[20], &[replace(stored(20)), replace(Reply::Unknown)]));
        assert!(!accepts(&[20], &[replace(stored(20)), replace(stored(20))]));
    }

    #[test]
    fn a_conflict_means_that_another_write_was_stored() {
        let replace = |reply| [call(Edit::Replace(10), reply, (19, 21))];
        assert!(accepts(&[20], &replace(Reply::Unknown)));
        assert!(!accepts(&[20], &replace(Reply::Rejected(409))));
        assert!(!accepts(&[], &replace(Reply::Rejected(409))));
        assert!(!accepts(&[], &replace(stored(20))));
    }

    #[test]
    fn a_patch_is_applied_at_most_once() {
        let patch = |reply| [call(Edit::Patch("a".to_owned()), reply, (19, 22))];
        assert!(accepts(&[20], &patch(stored(20))));
        assert!(!accepts(&[20, 21], &patch(stored(21))));
        assert!(!accepts(&[20, 21], &patch(Reply::Unknown)));
    }

    #[test]
    fn a_read_is_never_older_than_a_finished_write() {
        let replace = call(Edit::Replace(10), stored(20), (19, 21));
        let get = |reply, time| [replace.clone(), call(Edit::Get, reply, time)];
        assert!(accepts(&[20], &get(stored(10), (19, 23))));
        assert!(!accepts(&[20], &get(stored(10), (22, 23))));
        assert!(!accepts(&[20], &get(stored(20), (12, 13))));
        assert!(!accepts(&[20], &get(Reply::Rejected(404), (22, 23))));
    }
}
