//! The scheduling queue: ready pods ordered by priority, and unschedulable pods that wait for a
//! cluster event.
//!
//! Follows upstream's `backend/queue/scheduling_queue.go`. The caller provides the time as a duration since
//! any fixed moment.
//!
//! Invariants:
//! - A pod is in exactly one of these states: ready, backing off, unschedulable, gated, in an attempt.
//! - An event that arrives during an attempt isn't lost: the pod backs off instead of becoming unschedulable.

mod ready;

use crate::diagnosis::Plugins;
use crate::pod_info::PodInfo;
use ready::{Arrival, Ready};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// When no pod is ready, the backoff of a requeued pod is shortened to this time multiplied by the number of
/// queued pods. Upstream doesn't wait at all (`SchedulerPopFromBackoffQ`), but retrying thousands of
/// unschedulable pods without a delay would keep this scheduler busy.
const IDLE_BACKOFF: Duration = Duration::from_millis(5);
const MAX_IDLE_BACKOFF: Duration = Duration::from_secs(1);
/// An unschedulable pod is tried again after this long even if nothing seems to have changed.
const UNSCHEDULABLE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub struct SchedulingQueue {
    entries: BTreeMap<String, Entry>,
    ready: Ready,
    backing_off: BTreeSet<(Duration, String)>,
    /// The pods in `backing_off`, ordered by when an idle scheduler may retry them.
    if_idle: BTreeSet<(Duration, String)>,
    unschedulable: BTreeSet<(Duration, String)>,
    /// The unschedulable pods by the plugins that rejected them, so that an event touches only
    /// the pods it can help.
    rejected_by: BTreeMap<Plugins, BTreeSet<String>>,
    sequence: u64,
    /// The number of cluster events so far. For each plugin, `latest` holds this count as of the
    /// plugin's last event.
    events: u64,
    latest: [u64; 32],
}

#[derive(Debug)]
struct Entry {
    pod: Arc<PodInfo>,
    state: State,
    added: Duration,
    sequence: u64,
    attempts: u32,
    /// How many of the latest attempts have ended with an error.
    errors: u32,
    first_attempt: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    BackingOff { until: Duration, if_idle: Duration },
    Unschedulable { since: Duration, plugins: Plugins },
    Gated,
    InAttempt { events: u64 },
}

/// A pod taken from the queue to be scheduled.
#[derive(Debug, Clone)]
pub struct Attempt {
    pub pod: Arc<PodInfo>,
    /// The number of this attempt, starting at 1.
    pub number: u32,
    /// The time of the pod's first attempt.
    pub first_at: Duration,
}

impl SchedulingQueue {
    /// Adds an unscheduled pod, or updates it if it is already queued.
    pub fn add(&mut self, pod: Arc<PodInfo>, now: Duration) {
        let key = pod.key.clone();
        if let Some(entry) = self.entries.get_mut(&key)
            && entry.pod.uid == pod.uid
        {
            let gated = !pod.gates.is_empty();
            let old = std::mem::replace(&mut entry.pod, pod);
            let state = entry.state;
            let new = Arc::clone(&entry.pod);
            match state {
                // The current attempt continues with the old pod. The changed pod is tried again afterwards.
                State::InAttempt { .. } => self.note(Plugins::ALL),
                State::Gated if gated => {}
                State::Gated => self.make_ready(&key),
                State::Ready | State::BackingOff { .. } if !gated && old.priority == new.priority => {}
                State::Unschedulable { .. } if !changes_scheduling(&old, &new) => {}
                _ => {
                    self.leave(&key, &old);
                    self.enter(&key);
                }
            }
            return;
        }
        self.remove(&key);
        self.sequence += 1;
        self.entries.insert(
            key.clone(),
            Entry {
                pod,
                state: State::Gated,
                added: now,
                sequence: self.sequence,
                attempts: 0,
                errors: 0,
                first_attempt: None,
            },
        );
        self.enter(&key);
    }

    /// Removes a pod that was deleted or bound.
    pub fn remove(&mut self, key: &str) {
        if let Some(entry) = self.entries.get(key) {
            let pod = Arc::clone(&entry.pod);
            self.leave(key, &pod);
            self.entries.remove(key);
        }
    }

    /// Takes the highest-priority ready pod or, if there is none, a pod whose idle backoff has passed.
    pub fn pop(&mut self, now: Duration) -> Option<Attempt> {
        self.advance(now);
        if self.ready.is_empty()
            && let Some((_, key)) = self.if_idle.first().filter(|(at, _)| *at <= now).cloned()
        {
            self.end_back_off(&key);
            self.make_ready(&key);
        }
        let key = self.ready.pop()?;
        let events = self.events;
        let entry = self.entries.get_mut(&key)?;
        entry.state = State::InAttempt { events };
        entry.attempts = entry.attempts.saturating_add(1);
        Some(Attempt {
            pod: Arc::clone(&entry.pod),
            number: entry.attempts,
            first_at: *entry.first_attempt.get_or_insert(now),
        })
    }

    /// Ends an attempt that found no node. The pod waits until an event may change the result of
    /// one of `plugins`.
    pub fn mark_unschedulable(&mut self, key: &str, plugins: Plugins, now: Duration) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        let State::InAttempt { events } = entry.state else {
            return;
        };
        // Reset the pod's queue time, or a few old pods with slow attempts would always be ahead of all newer
        // ones. Source: `AddUnschedulableIfNotPresent` (1.36).
        entry.added = now;
        entry.errors = 0;
        if plugins.bits().any(|bit| self.latest[bit] > events) {
            self.back_off(key, now, self.idle_backoff());
        } else {
            entry.state = State::Unschedulable { since: now, plugins };
            self.unschedulable.insert((now, key.to_owned()));
            self.rejected_by
                .entry(plugins)
                .or_default()
                .insert(key.to_owned());
        }
    }

    /// Ends an attempt that failed for a reason unrelated to nodes. The pod is tried again soon.
    pub fn failed(&mut self, key: &str, now: Duration) {
        if let Some(entry) = self.entries.get_mut(key)
            && matches!(entry.state, State::InAttempt { .. })
        {
            entry.errors = entry.errors.saturating_add(1);
            self.back_off(key, now, MAX_BACKOFF);
        }
    }

    /// Reports an event that may change the results of `plugins`, and requeues the pods that they rejected.
    pub fn wake(&mut self, plugins: Plugins, now: Duration) {
        self.note(plugins);
        let (woken, asleep) = std::mem::take(&mut self.rejected_by)
            .into_iter()
            .partition(|(by, _)| by.intersects(plugins));
        self.rejected_by = asleep;
        for key in woken.values().flatten() {
            self.wake_one(key, now);
        }
    }

    /// Returns the time at which [`SchedulingQueue::pop`] may next return a pod if no cluster event arrives.
    pub fn next_at(&self) -> Option<Duration> {
        let backoff = self.if_idle.first().map(|(at, _)| *at);
        let flush = self
            .unschedulable
            .first()
            .map(|(since, _)| *since + UNSCHEDULABLE_TIMEOUT);
        [backoff, flush].into_iter().flatten().min()
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The number of queued pods, in any state.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn contains(&self, key: &str) -> bool {
        self.entries.contains_key(key)
    }

    /// Whether the queue contains this pod. A pod with the same name but another UID doesn't count.
    pub fn holds(&self, pod: &PodInfo) -> bool {
        self.version_of(pod).is_some()
    }

    /// The version of this pod that was last added.
    pub fn version_of(&self, pod: &PodInfo) -> Option<&Arc<PodInfo>> {
        let queued = &self.entries.get(&pod.key)?.pod;
        (queued.uid == pod.uid).then_some(queued)
    }

    fn note(&mut self, plugins: Plugins) {
        self.events += 1;
        for bit in plugins.bits() {
            self.latest[bit] = self.events;
        }
    }

    fn advance(&mut self, now: Duration) {
        while let Some((_, key)) = self
            .backing_off
            .first()
            .filter(|(until, _)| *until <= now)
            .cloned()
        {
            self.end_back_off(&key);
            self.make_ready(&key);
        }
        while self
            .unschedulable
            .first()
            .is_some_and(|(since, _)| *since + UNSCHEDULABLE_TIMEOUT <= now)
        {
            let Some((_, key)) = self.unschedulable.first().cloned() else {
                return;
            };
            self.wake_one(&key, now);
        }
    }

    /// Requeues this pod if it is unschedulable.
    pub fn wake_one(&mut self, key: &str, now: Duration) {
        let Some(entry) = self.entries.get(key) else {
            return;
        };
        let State::Unschedulable { since, plugins } = entry.state else {
            return;
        };
        let until = since + backoff(entry);
        self.end_sleep(key, since, plugins);
        if until <= now {
            self.make_ready(key);
        } else {
            self.back_off(key, since, self.idle_backoff());
        }
    }

    fn end_sleep(&mut self, key: &str, since: Duration, plugins: Plugins) {
        self.unschedulable.remove(&(since, key.to_owned()));
        if let Some(keys) = self.rejected_by.get_mut(&plugins) {
            keys.remove(key);
            if keys.is_empty() {
                self.rejected_by.remove(&plugins);
            }
        }
    }

    fn idle_backoff(&self) -> Duration {
        let waiting = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        IDLE_BACKOFF.saturating_mul(waiting).min(MAX_IDLE_BACKOFF)
    }

    /// Puts a pod into backoff after an attempt that ended at `since`.
    /// If no other pod is ready, the pod may be retried as early as `since + least`.
    fn back_off(&mut self, key: &str, since: Duration, least: Duration) {
        if let Some(entry) = self.entries.get_mut(key) {
            let until = since + backoff(entry);
            let if_idle = until.min(since + least);
            entry.state = State::BackingOff { until, if_idle };
            self.backing_off.insert((until, key.to_owned()));
            self.if_idle.insert((if_idle, key.to_owned()));
        }
    }

    fn end_back_off(&mut self, key: &str) {
        if let Some(State::BackingOff { until, if_idle }) = self.entries.get(key).map(|entry| entry.state) {
            self.backing_off.remove(&(until, key.to_owned()));
            self.if_idle.remove(&(if_idle, key.to_owned()));
        }
    }

    fn enter(&mut self, key: &str) {
        if let Some(entry) = self.entries.get_mut(key) {
            if entry.pod.gates.is_empty() {
                self.make_ready(key);
            } else {
                entry.state = State::Gated;
            }
        }
    }

    fn make_ready(&mut self, key: &str) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.state = State::Ready;
            self.ready.insert(&entry.pod, arrival(entry));
        }
    }

    /// Removes a pod from the index of its current state. `pod` must be the version with which it was added.
    fn leave(&mut self, key: &str, pod: &PodInfo) {
        let Some(entry) = self.entries.get(key) else {
            return;
        };
        match entry.state {
            State::Ready => {
                self.ready.remove(pod, arrival(entry));
            }
            State::BackingOff { .. } => self.end_back_off(key),
            State::Unschedulable { since, plugins } => self.end_sleep(key, since, plugins),
            State::Gated | State::InAttempt { .. } => {}
        }
    }
}

fn arrival(entry: &Entry) -> Arrival {
    (entry.added, entry.sequence)
}

/// After an error, the attempts that found no node don't count. Source: `getBackoffTime` (1.36).
fn backoff(entry: &Entry) -> Duration {
    let attempts = if entry.errors > 0 {
        entry.errors
    } else {
        entry.attempts
    };
    let factor = 1_u32 << attempts.saturating_sub(1).min(10);
    INITIAL_BACKOFF.saturating_mul(factor).min(MAX_BACKOFF)
}

/// Whether a pod update may make an unschedulable pod fit.
fn changes_scheduling(old: &PodInfo, new: &PodInfo) -> bool {
    old.labels != new.labels
        || old.requests != new.requests
        || old.scalars != new.scalars
        || old.tolerations != new.tolerations
        || old.node_selector != new.node_selector
        || old.required_nodes != new.required_nodes
        || old.gates != new.gates
        || old.device_claims != new.device_claims
        || old.priority != new.priority
        || old.never_preempts != new.never_preempts
}

#[cfg(test)]
mod tests {
    use super::SchedulingQueue;
    use crate::diagnosis::Plugins;
    use crate::pod_info::PodInfo;
    use std::sync::Arc;
    use std::time::Duration;

    fn pod(name: &str, priority: i32) -> Arc<PodInfo> {
        Arc::new(PodInfo {
            key: format!("default/{name}"),
            name: name.to_owned(),
            uid: name.to_owned(),
            priority,
            ..PodInfo::default()
        })
    }

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn pop(queue: &mut SchedulingQueue, now: u64) -> Option<String> {
        queue.pop(at(now)).map(|attempt| attempt.pod.name.clone())
    }

    #[test]
    fn the_more_important_pod_comes_first_then_the_older() {
        let mut queue = SchedulingQueue::default();
        for (name, priority) in [("a", 0), ("b", 10), ("c", 0)] {
            queue.add(pod(name, priority), at(0));
        }
        let order: Vec<_> = (0..4).map(|_| pop(&mut queue, 0)).collect();
        assert_eq!(
            order,
            [Some("b".into()), Some("a".into()), Some("c".into()), None]
        );
    }

    #[test]
    fn a_refused_pod_sleeps_until_its_plugin_may_think_otherwise_and_then_backs_off() {
        let mut queue = SchedulingQueue::default();
        queue.add(pod("a", 0), at(0));
        assert!(pop(&mut queue, 0).is_some());
        queue.mark_unschedulable("default/a", Plugins::NODE_RESOURCES_FIT, at(0));
        queue.wake(Plugins::TAINT_TOLERATION, at(2000));
        assert!(pop(&mut queue, 2000).is_none(), "woken by somebody else's event");
        queue.wake(Plugins::NODE_RESOURCES_FIT, at(2000));
        assert!(pop(&mut queue, 2000).is_some(), "its back-off is over");
        queue.mark_unschedulable("default/a", Plugins::NODE_RESOURCES_FIT, at(2000));
        queue.wake(Plugins::NODE_RESOURCES_FIT, at(2001));
        assert!(pop(&mut queue, 2004).is_none(), "tried again at once");
        assert_eq!(queue.next_at(), Some(at(2005)));
        // Pods that wait for their first attempt come first.
        queue.add(pod("b", 0), at(2005));
        assert_eq!(pop(&mut queue, 2005), Some("b".into()));
        queue.add(pod("c", 0), at(2006));
        assert_eq!(pop(&mut queue, 2006), Some("c".into()));
        assert_eq!(pop(&mut queue, 2007), Some("a".into()));
    }

    #[test]
    fn a_busy_scheduler_lets_woken_pods_back_off() {
        let mut queue = SchedulingQueue::default();
        queue.add(pod("a", 0), at(0));
        for now in [0, 5] {
            assert!(pop(&mut queue, now).is_some());
            queue.mark_unschedulable("default/a", Plugins::NODE_RESOURCES_FIT, at(now));
            queue.wake(Plugins::NODE_RESOURCES_FIT, at(now));
        }
        // Two attempts: 2 s.
        for now in [10, 1000, 2004] {
            queue.add(pod("b", 0), at(0));
            assert_eq!(pop(&mut queue, now), Some("b".into()));
            queue.remove("default/b");
        }
        queue.add(pod("b", -1), at(0));
        assert_eq!(pop(&mut queue, 2005), Some("a".into()));
    }

    #[test]
    fn an_idle_scheduler_does_not_wait_for_the_end_of_a_back_off() {
        let mut queue = SchedulingQueue::default();
        queue.add(pod("a", 0), at(0));
        let mut now = 0;
        for _ in 0..5 {
            assert!(pop(&mut queue, now).is_some());
            queue.mark_unschedulable("default/a", Plugins::NODE_AFFINITY, at(now));
            queue.wake(Plugins::NODE_AFFINITY, at(now));
            now += 5;
        }
        assert!(pop(&mut queue, now).is_some());
        // Errors have a back-off of their own, which even an idle scheduler keeps.
        for delay in [1000, 2000, 4000] {
            queue.failed("default/a", at(now));
            now += delay;
            assert!(pop(&mut queue, now - 1).is_none());
            assert!(pop(&mut queue, now).is_some());
        }
    }

    #[test]
    fn an_event_during_an_attempt_is_not_lost() {
        let mut queue = SchedulingQueue::default();
        queue.add(pod("a", 0), at(0));
        assert!(pop(&mut queue, 0).is_some());
        queue.wake(Plugins::NODE_RESOURCES_FIT, at(1));
        queue.mark_unschedulable("default/a", Plugins::NODE_RESOURCES_FIT, at(2));
        assert_eq!(queue.next_at(), Some(at(7)));
    }

    #[test]
    fn a_gated_pod_waits_until_its_gates_are_gone() {
        let mut queue = SchedulingQueue::default();
        let mut gated = PodInfo::clone(&pod("a", 0));
        gated.gates = vec!["example.com/wait".to_owned()];
        queue.add(Arc::new(gated), at(0));
        queue.wake(Plugins::ALL, at(0));
        assert!(pop(&mut queue, 0).is_none());
        queue.add(pod("a", 0), at(1));
        assert!(pop(&mut queue, 1).is_some());
    }

    #[test]
    fn a_sleeping_pod_is_tried_again_after_five_minutes() {
        let mut queue = SchedulingQueue::default();
        queue.add(pod("a", 0), at(0));
        assert!(pop(&mut queue, 0).is_some());
        queue.mark_unschedulable("default/a", Plugins::NODE_AFFINITY, at(0));
        assert!(pop(&mut queue, 299_999).is_none());
        assert!(pop(&mut queue, 300_000).is_some());
    }

    #[test]
    fn a_refused_pod_lines_up_behind_those_that_waited_meanwhile() {
        let mut queue = SchedulingQueue::default();
        queue.add(pod("slow", 0), at(0));
        pop(&mut queue, 0);
        queue.add(pod("new", 0), at(1));
        queue.mark_unschedulable("default/slow", Plugins::ALL, at(2));
        queue.wake(Plugins::ALL, at(5000));
        assert_eq!(pop(&mut queue, 5000).as_deref(), Some("new"));
    }

    #[test]
    fn namespaces_take_turns_within_a_priority() {
        let mut queue = SchedulingQueue::default();
        for name in ["a1", "a2", "a3", "a8", "a9", "b1", "b2", "c1", "d1"] {
            let mut pod = PodInfo::clone(&pod(name, i32::from(name.ends_with(['8', '9']))));
            pod.namespace = name[..1].to_owned();
            queue.add(Arc::new(pod), at(0));
        }
        queue.remove("default/c1");
        let order: Vec<_> = std::iter::from_fn(|| pop(&mut queue, 0)).collect();
        assert_eq!(order, ["a8", "a9", "a1", "b1", "d1", "a2", "b2", "a3"]);
    }
}
