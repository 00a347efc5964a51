//! Linearizability by revision.
//!
//! Source: etcd's promise that all requests except serializable ranges are linearizable
//! (<https://etcd.io/docs/v3.6/learning/api_guarantees/>).
//!
//! The store numbers its writes and so reports its own order. There is no need to search for one: an answered
//! write that changed something has its place at the revision in its header, and a read directly after that
//! revision. What remains to be checked:
//! - Each response is what the model returns at that place, and each revision contains the events
//!   of its write.
//! - The order agrees with real time: a request that was called after another one returned has a later place.
//! - Every revision was caused by an answered write, by a write with an unknown outcome, or by the expiry of
//!   a lease, and no request caused two.

use crate::history::{Answer, Operation, Outcome, Request};
use crate::model::{State, without_headers};
use crate::outcome::Violation;
use crate::revision_history::RevisionHistory;
use bytes::Bytes;
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What caused a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The operation with this number.
    Operation(usize),
    /// The end of this lease.
    LeaseEnd(i64),
}

/// The cause of each revision.
pub type Causes = BTreeMap<i64, Cause>;

const ORDER: &str = "a request that is called after another one returned comes after it";
const ANSWER: &str = "every answer is that of a single store that executes one request after the other";
const MAKER: &str = "every revision has exactly one cause";

/// # Errors
/// The first contradiction.
pub fn check(operations: &[Operation], revision_history: &RevisionHistory) -> Result<Causes, Violation> {
    let causes = place(operations, revision_history)?;
    in_real_time(operations, revision_history, &causes)?;
    Ok(causes)
}

fn describe(number: usize, operation: &Operation) -> String {
    format!(
        "operation {number} of {} at {} ({:?} to {:?}) {:?} -> {:?}",
        operation.client,
        operation.member,
        operation.called,
        operation.returned,
        operation.request,
        operation.outcome
    )
}

/// Whether the request is about keys, so that the model can predict its response.
fn is_about_keys(request: &Request) -> bool {
    matches!(
        request,
        Request::Put(_) | Request::Delete(_) | Request::Txn(_) | Request::Range(_)
    )
}

/// Whether the response reports a change.
fn changed(answer: &Answer) -> bool {
    use proto::etcdserverpb::response_op::Response;
    match answer {
        Answer::Put(_) => true,
        Answer::Delete(delete) => delete.deleted > 0,
        Answer::Txn(txn) => txn.responses.iter().any(|op| match &op.response {
            Some(Response::ResponsePut(_)) => true,
            Some(Response::ResponseDeleteRange(delete)) => delete.deleted > 0,
            _ => false,
        }),
        _ => false,
    }
}

/// Finds the cause of each revision, and checks every response on the way.
fn place(operations: &[Operation], revision_history: &RevisionHistory) -> Result<Causes, Violation> {
    let mut writes: BTreeMap<i64, usize> = BTreeMap::new();
    let mut reads: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
    let mut unknown: BTreeSet<usize> = BTreeSet::new();
    for (number, operation) in operations.iter().enumerate() {
        match &operation.outcome {
            Outcome::Answered { revision, answer } if is_about_keys(&operation.request) => {
                if changed(answer) {
                    if let Some(other) = writes.insert(*revision, number) {
                        return Err(Violation::safety(
                            "no two writes get the same revision",
                            format!(
                                "{}; {}",
                                describe(other, &operations[other]),
                                describe(number, operation)
                            ),
                        ));
                    }
                } else {
                    let at = match &operation.request {
                        Request::Range(range) if range.revision > 0 => range.revision,
                        _ => *revision,
                    };
                    reads.entry(at).or_default().push(number);
                }
            }
            Outcome::Unknown(_) => {
                unknown.insert(number);
            }
            _ => {}
        }
    }
    let last = revision_history.last();
    for (revision, number) in writes.iter().chain(
        reads
            .iter()
            .filter_map(|(revision, numbers)| Some((revision, numbers.first()?))),
    ) {
        if *revision > last {
            return Err(Violation::safety(
                "acknowledged writes are there at the end",
                format!(
                    "the last revision is {last}; {}",
                    describe(*number, &operations[*number])
                ),
            ));
        }
    }
    let mut causes = Causes::new();
    let mut state = State::default();
    judge_reads(operations, &reads, &state)?;
    for (revision, page) in &revision_history.pages {
        let cause = match writes.get(revision) {
            Some(number) => {
                check_response(*number, &operations[*number], &state, &page.events)?;
                Cause::Operation(*number)
            }
            None => unreported_cause(operations, &mut unknown, &state, page.seen, &page.events).ok_or_else(
                || {
                    let doubles = operations.iter().enumerate().filter(|(_, operation)| {
                        state
                            .evaluate(&operation.request)
                            .is_some_and(|effect| same_events(&effect.events, &page.events))
                    });
                    let doubles: Vec<String> = doubles
                        .map(|(number, operation)| describe(number, operation))
                        .collect();
                    Violation::safety(
                        MAKER,
                        format!(
                            "revision {revision}, {:?}; {} does the same",
                            page.events,
                            if doubles.is_empty() {
                                "nobody".to_owned()
                            } else {
                                doubles.join("; ")
                            }
                        ),
                    )
                },
            )?,
        };
        causes.insert(*revision, cause);
        state.advance(*revision, &page.events);
        judge_reads(operations, &reads, &state)?;
    }
    Ok(causes)
}

fn judge_reads(
    operations: &[Operation],
    reads: &BTreeMap<i64, Vec<usize>>,
    state: &State,
) -> Result<(), Violation> {
    for number in reads.get(&state.revision).into_iter().flatten() {
        check_response(*number, &operations[*number], state, &[])?;
    }
    Ok(())
}

/// Compares a response, and the events of its revision, with the model's.
fn check_response(
    number: usize,
    operation: &Operation,
    state: &State,
    events: &[Event],
) -> Result<(), Violation> {
    let Some(effect) = state.evaluate(&operation.request) else {
        return Ok(());
    };
    let Outcome::Answered { answer, .. } = &operation.outcome else {
        return Ok(());
    };
    if effect.answer != without_headers(answer) || !same_events(&effect.events, events) {
        return Err(Violation::safety(
            ANSWER,
            format!(
                "at revision {} the model answers {:?} with events {:?}, the store's events are {events:?}; {}",
                state.revision,
                effect.answer,
                effect.events,
                describe(number, operation)
            ),
        ));
    }
    Ok(())
}

fn same_events(a: &[Event], b: &[Event]) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.r#type == b.r#type && a.kv == b.kv)
}

/// The cause of a revision that no response reported.
fn unreported_cause(
    operations: &[Operation],
    unknown: &mut BTreeSet<usize>,
    state: &State,
    seen: Duration,
    events: &[Event],
) -> Option<Cause> {
    // Identical requests are interchangeable, except that the one called first fits wherever
    // another one does.
    let mut candidates: Vec<usize> = unknown
        .iter()
        .copied()
        .filter(|number| operations[*number].called <= seen)
        .filter(|number| {
            state
                .evaluate(&operations[*number].request)
                .is_some_and(|effect| same_events(&effect.events, events))
        })
        .collect();
    candidates.sort_by_key(|number| operations[*number].called);
    if let Some(number) = candidates.first() {
        unknown.remove(number);
        return Some(Cause::Operation(*number));
    }
    ended_lease(state, events).map(Cause::LeaseEnd)
}

/// The lease to which exactly the keys were attached that `events` delete.
fn ended_lease(state: &State, events: &[Event]) -> Option<i64> {
    let key = |event: &Event| event.kv.as_ref().map(|kv| kv.key.clone());
    if events.iter().any(|event| event.r#type() != EventType::Delete) {
        return None;
    }
    let lease = state.keys.get(&key(events.first()?)?)?.lease;
    if lease == 0 {
        return None;
    }
    let attached: BTreeSet<Bytes> = state
        .keys
        .values()
        .filter(|kv| kv.lease == lease)
        .map(|kv| kv.key.clone())
        .collect();
    let deleted: BTreeSet<Bytes> = events.iter().filter_map(key).collect();
    (attached == deleted).then_some(lease)
}

/// The place of an operation in the order, and its times.
struct Placed {
    number: usize,
    revision: i64,
    /// Whether the operation changed something, and so created that revision.
    made: bool,
    /// Whether the response may come from the past.
    stale: bool,
}

/// Checks that the order agrees with real time, by tracking the newest revision that any client has seen.
fn in_real_time(
    operations: &[Operation],
    revision_history: &RevisionHistory,
    causes: &Causes,
) -> Result<(), Violation> {
    let mut placed: BTreeMap<usize, Placed> = BTreeMap::new();
    for (revision, cause) in causes {
        if let Cause::Operation(number) = cause {
            placed.insert(
                *number,
                Placed {
                    number: *number,
                    revision: *revision,
                    made: true,
                    stale: false,
                },
            );
        }
    }
    for (number, operation) in operations.iter().enumerate() {
        if let Outcome::Answered { revision, answer } = &operation.outcome
            && is_about_keys(&operation.request)
            && !changed(answer)
        {
            let stale = matches!(&operation.request, Request::Range(range) if range.serializable);
            placed.insert(
                number,
                Placed {
                    number,
                    revision: *revision,
                    made: false,
                    stale,
                },
            );
        }
    }
    // At equal times, calls come before returns, because the two operations overlap.
    let mut calls: Vec<(Duration, &Placed)> = Vec::new();
    let mut news: Vec<(Duration, i64, String)> = Vec::new();
    for place in placed.values() {
        let operation = &operations[place.number];
        calls.push((operation.called, place));
        if let Some(returned) = operation.returned
            && matches!(operation.outcome, Outcome::Answered { .. })
        {
            news.push((returned, place.revision, describe(place.number, operation)));
        }
    }
    for (revision, page) in &revision_history.pages {
        news.push((
            page.seen,
            *revision,
            format!("a watcher received {revision} at {:?}", page.seen),
        ));
    }
    calls.sort_by_key(|(at, place)| (*at, place.number));
    news.sort_by_key(|(at, revision, _)| (*at, *revision));
    let mut news = news.into_iter().peekable();
    let mut newest = (1, "the beginning".to_owned());
    for (at, place) in calls {
        while let Some((_, revision, who)) = news.next_if(|(told, _, _)| *told < at) {
            if revision > newest.0 {
                newest = (revision, who);
            }
        }
        let behind = if place.made {
            place.revision <= newest.0
        } else {
            place.revision < newest.0
        };
        if behind && !place.stale {
            return Err(Violation::safety(
                ORDER,
                format!(
                    "before: {}; after, but at revision {}: {}",
                    newest.1,
                    place.revision,
                    describe(place.number, &operations[place.number])
                ),
            ));
        }
    }
    Ok(())
}
