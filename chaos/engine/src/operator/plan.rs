//! Draws the faults of each trial from a seed, and from what the operator did without faults.
//!
//! One fault often hides another: a restart repairs what a lost event has left wrong. So the first round
//! gives each kind trials of its own, in which it hits every place that it can. Its slow trials come last.
//! A failed request is alone in its step, because the retry after another one would repair an ignored error.
//! Later trials mix kinds, places and lengths.

use super::{ApiFault, ApiKind, ApiTarget, Entry, Moment, RequestError, Trace, resource_of};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use support::Random;

/// Each fault makes the operator back off, so a trial has at most so many in each step.
const MAX_WRITES: usize = 6;
const MIXED_TENTHS: std::ops::Range<u64> = 2..31;
const MIXED_PER_STEP: std::ops::Range<u64> = 1..4;

/// An endless sequence of trials, unless no fault is possible.
pub struct Trials {
    random: Random,
    first_round: Vec<Vec<ApiFault>>,
    /// The possible faults, by step.
    places: BTreeMap<usize, Vec<ApiFault>>,
}

impl Trials {
    pub fn new(seed: u64, kinds: &[ApiKind], reference: &Trace) -> Self {
        let random = Random::seeded(seed);
        let mut all = places(reference);
        all.retain(|fault| kinds.contains(&fault.kind));
        let mut groups = BTreeMap::<_, Vec<ApiFault>>::new();
        let mut places = BTreeMap::<_, Vec<ApiFault>>::new();
        let mut reads = BTreeMap::<usize, usize>::new();
        for fault in all {
            // If all caches lag alike, they still agree with each other. And an operator that sees no step
            // deletes nothing, so its other watches would have no event to lose.
            let part = match (&fault.target, fault.kind) {
                (ApiTarget::Watches(resource), kind) if kind != ApiKind::EndedWatch => (resource.clone(), 0),
                (ApiTarget::Watches(_), _) => (String::new(), 0),
                (ApiTarget::Write(number), ApiKind::FailedWrite) => (String::new(), *number),
                (ApiTarget::Write(number), _) => (String::new(), (number - 1) / MAX_WRITES),
                (ApiTarget::Reads { .. }, _) => {
                    let count = reads.entry(fault.step).or_default();
                    *count += 1;
                    (String::new(), *count)
                }
                (ApiTarget::AllWatches, _) => (String::new(), fault.step),
                (ApiTarget::Operator, _) => (String::new(), 0),
                (ApiTarget::OvertakenWrite { number, by }, _) => (format!("{number} {by}"), fault.step),
                (ApiTarget::Caches(moment), _) => (moment.terminating.clone().unwrap_or_default(), 0),
            };
            groups.entry((fault.kind, part)).or_default().push(fault.clone());
            // Other faults would see the requests that these hold as their own.
            if !matches!(
                fault.kind,
                ApiKind::MissedStep | ApiKind::Downtime | ApiKind::EarlyStep
            ) {
                places.entry(fault.step).or_default().push(fault);
            }
        }
        let mut first_round: Vec<_> = groups.into_values().collect();
        // Most clients treat all errors alike, so the other two get one trial each.
        for error in [RequestError::Unavailable, RequestError::Reset] {
            let step_faults = |places: &Vec<ApiFault>| {
                let failing = places.iter().filter(|fault| fault.kind.fails_requests());
                let mut failing: Vec<_> = failing
                    .map(|fault| ApiFault {
                        error,
                        ..fault.clone()
                    })
                    .collect();
                failing.sort_by_cached_key(|_| random.u64());
                failing.into_iter().take(MAX_WRITES / 2)
            };
            let trial: Vec<_> = places.values().flat_map(step_faults).collect();
            first_round.extend((!trial.is_empty()).then_some(trial));
        }
        if kinds.contains(&ApiKind::Kill) && kinds.contains(&ApiKind::FailedRead) {
            first_round.extend(failed_starts(reference));
        }
        // Trials are taken from the end.
        first_round.sort_by_cached_key(|trial| (Reverse(backoffs(trial[0].kind)), random.u64()));
        Self {
            random,
            first_round,
            places,
        }
    }

    /// How many trials are left until each possible fault has been in one.
    pub fn remaining(&self) -> usize {
        self.first_round.len()
    }
}

impl Iterator for Trials {
    type Item = Vec<ApiFault>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(trial) = self.first_round.pop() {
            return Some(trial);
        }
        let mut trial = Vec::<ApiFault>::new();
        for places in self.places.values() {
            for _ in 0..self.random.below(MIXED_PER_STEP) {
                let mut fault = places[self.random.below(0..places.len() as u64) as usize].clone();
                if fault.kind.takes_time() && fault.kind != ApiKind::Rewind {
                    fault.lasts = Duration::from_millis(100 * self.random.below(MIXED_TENTHS));
                }
                if fault.kind.fails_requests() {
                    let errors = RequestError::NAMES;
                    fault.error = errors[self.random.below(0..errors.len() as u64) as usize].0;
                }
                if !trial
                    .iter()
                    .any(|other| (other.step, &other.target) == (fault.step, &fault.target))
                {
                    trial.push(fault);
                }
            }
        }
        (!trial.is_empty()).then_some(trial)
    }
}

/// Ranks a kind by how long a correct client backs off after it. A trial waits for that.
fn backoffs(kind: ApiKind) -> u8 {
    match kind {
        ApiKind::ExpiredWatch => 2,
        ApiKind::Throttle | ApiKind::FailedWrite | ApiKind::FailedRead => 1,
        _ => 0,
    }
}

/// Returns trials that restart the operator at its first write in each step, and fail one of the things that it
/// reads when it starts. If that is the list for a cache, the other caches are filled before this one.
fn failed_starts(reference: &Trace) -> Vec<Vec<ApiFault>> {
    let operator_entries = || reference.entries.iter().filter(|entry| entry.is_of_operator);
    let writes = operator_entries().filter(|entry| entry.step > 0 && entry.is_stored_write());
    let steps: BTreeSet<_> = writes.map(|entry| entry.step).collect();
    let trial = |(resource, name): (String, Option<String>)| {
        let faults = [
            (ApiKind::Kill, ApiTarget::Write(1)),
            (ApiKind::FailedRead, ApiTarget::Reads { resource, name }),
        ];
        let step_faults = |&step| {
            faults.clone().map(|(kind, target)| ApiFault {
                kind,
                step,
                target,
                lasts: kind.default_duration(),
                error: RequestError::default(),
            })
        };
        steps.iter().flat_map(step_faults).collect::<Vec<_>>()
    };
    let at_start = operator_entries().filter(|entry| entry.step == 0);
    let (caches, others): (Vec<_>, Vec<_>) = at_start
        .filter_map(read_of)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .partition(|(resource, name)| name.is_none() && reference.watched.contains(resource));
    let reads = caches.into_iter().chain(others.into_iter().take(MAX_WRITES));
    reads.map(trial).filter(|trial| !trial.is_empty()).collect()
}

/// The resource of a get or a list, and the name of a get.
fn read_of(entry: &Entry) -> Option<(String, Option<String>)> {
    let request = &entry.request;
    let name = Some(request.name.clone()).filter(|name| !name.is_empty());
    matches!(&*request.verb, "get" | "list").then(|| (resource_of(request), name))
}

/// Returns the ways in which later steps can come while the operator reconciles this one, with so many `writes`.
fn overtakings(reference: &Trace, step: usize, writes: usize) -> Vec<ApiTarget> {
    let command_entries = |step: usize| {
        let entries = reference.entries.iter();
        entries.filter(move |entry| entry.step == step && !entry.is_of_operator && entry.is_stored_write())
    };
    let deletions = |step| command_entries(step).filter(|entry| entry.request.verb.starts_with("delete"));
    // A step after a deletion may rely on the object being gone.
    if writes == 0 || step == reference.steps || deletions(step).next().is_some() {
        return Vec::new();
    }
    let mut pairs = BTreeSet::from([(1, step + 1), (writes, step + 1)]);
    // What an operator creates before its finalizer is left behind by an early deletion.
    let creates = command_entries(step).any(|entry| entry.status == Some(201));
    let deletion = (step + 1..=reference.steps).find(|later| creates && deletions(*later).next().is_some());
    pairs.extend(deletion.map(|by| (1, by)));
    let target = |(number, by)| ApiTarget::OvertakenWrite { number, by };
    pairs.into_iter().map(target).collect()
}

fn places(reference: &Trace) -> Vec<ApiFault> {
    let stored = || reference.entries.iter().filter(|entry| entry.is_stored_write());
    let changed: BTreeSet<_> = stored()
        .map(|entry| (resource_of(&entry.request), entry.step))
        .collect();
    let mut places = Vec::new();
    for step in 1..=reference.steps {
        let mut add = |kinds: &[ApiKind], target: ApiTarget| {
            places.extend(kinds.iter().map(|&kind| ApiFault {
                kind,
                step,
                target: target.clone(),
                lasts: kind.default_duration(),
                error: RequestError::default(),
            }));
        };
        let writes = stored().filter(|entry| entry.step == step && entry.is_of_operator);
        let writes: Vec<_> = writes.into_iter().collect();
        add(&[ApiKind::Downtime], ApiTarget::Operator);
        for target in overtakings(reference, step, writes.len()) {
            add(&[ApiKind::EarlyStep], target);
        }
        for (number, write) in (1..).zip(writes) {
            add(
                &[
                    ApiKind::Throttle,
                    ApiKind::LostResponse,
                    ApiKind::Kill,
                    ApiKind::FailedWrite,
                ],
                ApiTarget::Write(number),
            );
            if write.request.is_conditional {
                add(&[ApiKind::Conflict], ApiTarget::Write(number));
            }
        }
        let mut read = BTreeSet::new();
        let is_in_step = |entry: &&Entry| entry.step == step && entry.is_of_operator;
        for (resource, name) in reference.entries.iter().filter(is_in_step).filter_map(read_of) {
            if read.insert((resource.clone(), name.clone())) {
                add(&[ApiKind::FailedRead], ApiTarget::Reads { resource, name });
            }
        }
        // All that the first step creates may differ if it is missed, so nothing would be left to compare.
        if 1 < step && step < reference.steps && !reference.watched.is_empty() {
            add(&[ApiKind::MissedStep], ApiTarget::AllWatches);
        }
        if reference.accepts_old_lists {
            let is_watched = |moment: &&Moment| {
                let resource = moment.terminating.as_ref();
                moment.step + 1 == step
                    && resource.is_some_and(|resource| reference.watched.contains(resource))
            };
            let before = Moment {
                step: step - 1,
                terminating: None,
            };
            for moment in reference.terminations.iter().filter(is_watched).chain([&before]) {
                add(&[ApiKind::Rewind], ApiTarget::Caches(moment.clone()));
            }
        }
        for resource in &reference.watched {
            // If neither the steps nor the operator write a resource, controllers may change it in any step.
            let is_of_others = !changed.iter().any(|(written, _)| written == resource);
            if is_of_others || changed.contains(&(resource.clone(), step)) {
                let kinds = [
                    ApiKind::LateWatch,
                    ApiKind::StaleWatch,
                    ApiKind::EndedWatch,
                    ApiKind::ExpiredWatch,
                ];
                add(&kinds, ApiTarget::Watches(resource.clone()));
            }
        }
    }
    places
}

#[cfg(test)]
mod tests {
    use crate::operator::{ApiKind, ApiTarget, Entry, Moment, Trace, Trials};
    use api_faults::Request;

    fn reference() -> Trace {
        let write = |(step, verb, resource): (usize, &str, &str)| Entry {
            step,
            is_of_operator: true,
            status: Some(200),
            request: Request {
                verb: verb.to_owned(),
                resource: resource.to_owned(),
                is_conditional: verb == "update",
                ..Request::default()
            },
            ..Entry::default()
        };
        Trace {
            steps: 2,
            watched: ["boats".to_owned()].into(),
            entries: [
                (1, "create", "secrets"),
                (1, "update", "boats"),
                (2, "delete", "secrets"),
            ]
            .map(write)
            .into(),
            ..Trace::default()
        }
    }

    #[test]
    fn the_first_round_has_each_kind_alone_in_every_place_that_it_can_hit() {
        let mut trials = Trials::new(7, &ApiKind::all()[..8], &reference());
        let mut round: Vec<_> = trials
            .by_ref()
            .take(8)
            .map(|trial| (trial[0].kind.to_string(), trial.len()))
            .collect();
        round.sort();
        let shown = round
            .iter()
            .map(|(kind, count)| format!("{kind} {count}"))
            .collect::<Vec<_>>()
            .join(", ");
        assert_eq!(
            shown,
            "conflict 1, ended-watch 1, expired-watch 1, kill 3, late-watch 1, lost-response 3, stale-watch 1, throttle 3"
        );
        assert_eq!(trials.remaining(), 0);
    }

    #[test]
    fn each_watch_expires_while_the_others_work() {
        let mut reference = reference();
        reference.watched.insert("secrets".to_owned());
        let trials = Trials::new(7, &[ApiKind::ExpiredWatch], &reference).take(2);
        let mut targets: Vec<_> = trials
            .map(|trial| {
                assert!(trial.iter().all(|fault| fault.target == trial[0].target));
                (trial.len(), trial[0].target.clone())
            })
            .collect();
        targets.sort_by_key(|(count, _)| *count);
        let watches = |resource: &str| ApiTarget::Watches(resource.to_owned());
        assert_eq!(targets, [(1, watches("boats")), (2, watches("secrets"))]);
    }

    #[test]
    fn each_failed_write_is_once_alone_in_its_step() {
        let trials = Trials::new(7, &[ApiKind::FailedWrite], &reference()).take(4);
        let shown = trials.map(|trial| {
            trial
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(", ")
        });
        let shown: Vec<_> = shown.into_iter().collect();
        assert!(
            shown.contains(&"failed-write (500) at write 2 of step 1 for 1.0 s".to_owned()),
            "{shown:?}"
        );
        for error in ["(503)", "(reset)"] {
            assert!(shown.iter().any(|trial| trial.contains(error)), "{shown:?}");
        }
    }

    #[test]
    fn what_an_operator_reads_at_its_start_fails_after_a_kill() {
        let mut reference = reference();
        for resource in ["boats", "monitors"] {
            let request = Request {
                verb: "list".to_owned(),
                resource: resource.to_owned(),
                ..Request::default()
            };
            reference.entries.insert(
                0,
                Entry {
                    is_of_operator: true,
                    request,
                    ..Entry::default()
                },
            );
        }
        let trials = Trials::new(7, &[ApiKind::Kill, ApiKind::FailedRead], &reference).take(3);
        let shown = trials.map(|trial| {
            trial
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(", ")
        });
        let shown: Vec<_> = shown.into_iter().collect();
        for resource in ["boats", "monitors"] {
            let wanted = [1, 2].map(|step| {
                format!(
                    "kill at write 1 of step {step}, failed-read (500) of {resource} in step {step} for 1.0 s"
                )
            });
            assert!(shown.contains(&wanted.join(", ")), "{shown:?}");
        }
    }

    #[test]
    fn the_next_step_and_the_deletion_overtake_a_reconciliation() {
        let mut reference = reference();
        reference.steps = 4;
        for (step, verb, status) in [(1, "create", 201), (2, "patch", 200), (3, "delete", 200)] {
            let mut entry = reference.entries[0].clone();
            (entry.step, entry.is_of_operator, entry.status) = (step, false, Some(status));
            entry.request.verb = verb.to_owned();
            reference.entries.push(entry);
        }
        reference.entries.push(Entry {
            step: 3,
            ..reference.entries[0].clone()
        });
        let trials = Trials::new(7, &[ApiKind::EarlyStep], &reference);
        let mut shown: Vec<_> = trials
            .map(|trial| trial.iter().map(ToString::to_string).collect::<String>())
            .collect();
        shown.sort();
        assert_eq!(
            shown,
            [
                "early-step 2 before write 1 of step 1 for 1.0 s",
                "early-step 2 before write 2 of step 1 for 1.0 s",
                "early-step 3 before write 1 of step 1 for 1.0 s",
                "early-step 3 before write 1 of step 2 for 1.0 s",
            ]
        );
    }

    #[test]
    fn only_an_operator_that_accepts_old_lists_is_rewound() {
        let mut reference = reference();
        assert_eq!(Trials::new(1, &[ApiKind::Rewind], &reference).next(), None);
        reference.accepts_old_lists = true;
        reference.terminations = ["boats", "pods"]
            .map(|resource| Moment {
                step: 1,
                terminating: Some(resource.to_owned()),
            })
            .into();
        let faults = Trials::new(1, &[ApiKind::Rewind], &reference).take(2).flatten();
        let mut shown: Vec<_> = faults.map(|fault| fault.to_string()).collect();
        shown.sort();
        assert_eq!(
            shown,
            [
                "rewind from step 1 to the start for 3.0 s",
                "rewind from step 2 to the deletion of boats in step 1 for 3.0 s",
                "rewind from step 2 to the end of step 1 for 3.0 s"
            ]
        );
    }

    #[test]
    fn the_slow_trials_end_the_first_round() {
        for seed in 1..20 {
            let trials = Trials::new(seed, &ApiKind::all()[..8], &reference());
            let last: Vec<_> = trials.skip(6).take(2).map(|trial| trial[0].kind).collect();
            assert_eq!(last, [ApiKind::Throttle, ApiKind::ExpiredWatch]);
        }
    }

    #[test]
    fn a_seed_determines_the_trials() {
        let trials = |seed| {
            Trials::new(seed, &ApiKind::all(), &reference())
                .take(20)
                .collect::<Vec<_>>()
        };
        assert!(trials(1).len() == 20 && trials(1) == trials(1) && trials(1) != trials(2));
        assert_eq!(Trials::new(1, &ApiKind::all(), &Trace::default()).next(), None);
    }
}
