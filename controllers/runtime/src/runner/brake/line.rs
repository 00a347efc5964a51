//! The owners of one namespace that wait to create pods, and whose turn it is.

use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The largest ration. Source: the default of kube-controller-manager's `--kube-api-qps` (1.36).
const MAX_RATION: usize = 20;
/// This many pods beyond the threshold, the ration begins to shrink in inverse proportion, down to one.
const FULL_RATION_FOR: usize = 3000;
const EVENT_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Line<T> {
    /// From this many unscheduled pods on, the namespace gets a ration of new pods in each round.
    threshold: usize,
    waiters: BTreeMap<T, Waiter>,
    tickets: u64,
    /// When the last round began, or the namespace was last below the threshold.
    round_began: Instant,
}

#[derive(Default)]
struct Waiter {
    /// The place in the line. `None` from the owner's turn until it joins again.
    ticket: Option<u64>,
    wanted: usize,
    credit: usize,
    /// `None` until the first ration, so that a short wait for the scheduler causes no event.
    next_event: Option<Instant>,
}

impl<T: Ord + Clone> Line<T> {
    pub(super) fn new(threshold: usize, now: Instant) -> Self {
        Self {
            threshold,
            waiters: BTreeMap::new(),
            tickets: 0,
            round_began: now,
        }
    }

    /// Adds an owner at the end, unless it has a place. Returns whether it should get an event.
    pub(super) fn join(&mut self, owner: T, wanted: usize, now: Instant) -> bool {
        let waiter = self.waiters.entry(owner).or_default();
        self.tickets += 1;
        waiter.ticket.get_or_insert(self.tickets);
        waiter.wanted = wanted;
        let is_due = waiter.next_event.is_some_and(|at| at <= now);
        if is_due {
            waiter.next_event = Some(now + EVENT_INTERVAL);
        }
        is_due
    }

    pub(super) fn leave(&mut self, owner: &T) {
        self.waiters.remove(owner);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Takes the owner's share of a ration.
    pub(super) fn take_credit(&mut self, owner: &T) -> usize {
        self.waiters
            .get_mut(owner)
            .map_or(0, |waiter| std::mem::take(&mut waiter.credit))
    }

    /// Returns the owners whose turn has come: those that fill the room below the threshold, or
    /// that share a ration.
    pub(super) fn advance(&mut self, unscheduled: usize, now: Instant) -> Vec<T> {
        let is_rationed = unscheduled >= self.threshold;
        if is_rationed && now < self.round_began + ROUND_INTERVAL {
            return Vec::new();
        }
        self.round_began = now;
        let mut left = if is_rationed {
            (MAX_RATION * (self.threshold + FULL_RATION_FOR) / unscheduled.max(1)).clamp(1, MAX_RATION)
        } else {
            self.threshold - unscheduled
        };
        let mut waiting: Vec<_> = self
            .waiters
            .iter_mut()
            .filter(|(_, waiter)| waiter.ticket.is_some())
            .collect();
        waiting.sort_by_key(|(_, waiter)| std::cmp::Reverse(waiter.ticket));
        let mut called = Vec::new();
        while left > 0
            && let Some((owner, waiter)) = waiting.pop()
        {
            if is_rationed {
                waiter.credit = waiter.wanted.min(left.div_ceil(waiting.len() + 1));
                waiter.next_event.get_or_insert(now);
                left -= waiter.credit;
            } else {
                left = left.saturating_sub(waiter.wanted);
            }
            waiter.ticket = None;
            called.push(owner.clone());
        }
        called
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, Line, ROUND_INTERVAL};

    const THRESHOLD: usize = 2000;

    fn line(owners: u32, wanted: usize) -> (Line<u32>, Instant) {
        let now = Instant::now();
        let mut line = Line::new(THRESHOLD, now);
        for owner in 0..owners {
            assert!(!line.join(owner, wanted, now));
        }
        (line, now)
    }

    #[test]
    fn the_ration_shrinks_but_never_to_nothing() {
        for (unscheduled, ration) in [(2000, 20), (5000, 20), (10_000, 10), (1_000_000, 1)] {
            let (mut line, now) = line(1, 500);
            assert!(line.advance(unscheduled, now + ROUND_INTERVAL / 2).is_empty());
            assert_eq!(line.advance(unscheduled, now + ROUND_INTERVAL), [0]);
            assert_eq!([line.take_credit(&0), line.take_credit(&0)], [ration, 0]);
        }
    }

    #[test]
    fn a_higher_threshold_leaves_room_and_keeps_the_full_ration() {
        let now = Instant::now();
        let mut line = Line::new(50_000, now);
        line.join(0, 500, now);
        assert_eq!(line.advance(49_000, now), [0]);
        line.join(0, 500, now);
        assert_eq!(line.advance(50_000, now + ROUND_INTERVAL), [0]);
        assert_eq!(line.take_credit(&0), 20);
    }

    #[test]
    fn many_owners_share_one_ration_in_turns_and_are_told_once_a_minute() {
        let (mut line, start) = line(30, 500);
        let mut pods_and_events = [(0, 0); 30];
        for now in (1..=90).map(|round| start + ROUND_INTERVAL * round) {
            for owner in line.advance(THRESHOLD, now) {
                let (pods, events) = &mut pods_and_events[owner as usize];
                *pods += line.take_credit(&owner);
                *events += usize::from(line.join(owner, 500, now));
            }
        }
        assert_eq!(pods_and_events, [(60, 2); 30]);
    }

    #[test]
    fn room_that_the_scheduler_makes_is_filled_at_once_and_without_an_event() {
        let (mut line, now) = line(1000, 5);
        assert_eq!(line.advance(THRESHOLD - 500, now), (0..100).collect::<Vec<_>>());
        assert!(!line.join(0, 5, now));
    }
}
