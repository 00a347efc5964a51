//! The seats and queues of the priority levels, and the order in which requests are dispatched
//! (`flowcontrol/fairqueuing/queueset`).
//!
//! Shuffle sharding assigns each flow a few queues, and a request waits in the shortest one. A heavy flow
//! fills only its own queues, which rarely include all queues of another flow. The least served queue is
//! dispatched first.

use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::View;
use kubeview::flowcontrol_v1::{
    PriorityLevelConfiguration, PriorityLevelConfigurationSpec, QueuingConfiguration,
};
use std::collections::{BTreeMap, VecDeque};

/// The cap on a priority level's queues, regardless of its configuration. The default levels have up to 128.
const MAX_QUEUES: usize = 4096;
/// The cap on `handSize`. Validation enforces it too, but a stored object may exceed it.
const MAX_HAND: usize = 15;

/// The flow control decision for a new request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The request is exempt: it takes no seat and releases none.
    Exempt,
    Execute,
    Queued,
    /// The request is rejected, because no seat is free and its queues are full.
    Rejected,
}

#[derive(Debug, Clone, Default)]
struct Queue {
    /// The waiting requests, as ticket and flow hash.
    waiting: VecDeque<(u64, u64)>,
    /// The queue's virtual time, counted in dispatched requests. An idle queue doesn't accumulate credit.
    served: u64,
}

#[derive(Debug, Clone, Default)]
struct Level {
    exempt: bool,
    /// Whether the level has been removed, and only finishes its requests.
    draining: bool,
    /// The priority level's nominal number of seats.
    nominal: usize,
    /// How many of this level's seats other levels may borrow while the seats are free.
    lendable: usize,
    /// The maximum number of seats that this level may borrow; `None` means no limit.
    borrows: Option<usize>,
    running: usize,
    queues: Vec<Queue>,
    hand: usize,
    queue_limit: usize,
    /// The virtual time of the queue that was dispatched last.
    virtual_time: u64,
}

/// The seats and queues of all priority levels of one API server.
#[derive(Debug, Clone, Default)]
pub struct PriorityLevels {
    total: usize,
    levels: BTreeMap<String, Level>,
}

impl PriorityLevels {
    /// Creates the priority levels and divides the server's `total` seats among them.
    pub fn new(total: usize, configurations: &[Value]) -> Self {
        let mut levels = Self {
            total,
            ..Self::default()
        };
        levels.configure(configurations);
        levels
    }

    /// Applies a new configuration. Running and waiting requests are kept, and a removed level is drained.
    pub fn configure(&mut self, configurations: &[Value]) {
        let share_of = |object: &Value| {
            let spec = PriorityLevelConfiguration::new(object).spec();
            let shares = match spec.type_() {
                "Exempt" => spec.exempt().nominal_concurrency_shares().unwrap_or(0),
                _ => spec.limited().nominal_concurrency_shares().unwrap_or(30),
            };
            usize::try_from(shares).unwrap_or(0)
        };
        let sum = configurations.iter().map(share_of).sum::<usize>().max(1);
        let mut before = std::mem::take(&mut self.levels);
        for object in configurations {
            let old = before.remove(tree::name(object)).unwrap_or_default();
            let nominal = self.total.saturating_mul(share_of(object)).div_ceil(sum);
            let level = Level::configured(PriorityLevelConfiguration::new(object).spec(), nominal, old);
            self.levels.insert(tree::name(object).to_owned(), level);
        }
        for (name, mut level) in before {
            if level.running > 0 || level.waiting() > 0 {
                (level.nominal, level.lendable, level.borrows) = (1, 0, Some(0));
                (level.queue_limit, level.draining) = (0, true);
                self.levels.insert(name, level);
            }
        }
    }

    /// Admits, queues or rejects the request `ticket`. A request for an unknown level is rejected.
    pub fn enter(&mut self, name: &str, flow: u64, ticket: u64) -> Admission {
        let has_seat = self.has_seat(name);
        let Some(level) = self.levels.get_mut(name) else {
            return Admission::Rejected;
        };
        if level.exempt {
            return Admission::Exempt;
        }
        if has_seat && level.waiting() == 0 {
            level.running += 1;
            return Admission::Execute;
        }
        let queue = level
            .hand_of(flow)
            .min_by_key(|index| level.queues[*index].waiting.len());
        match queue {
            Some(index) if level.queues[index].waiting.len() < level.queue_limit => {
                let virtual_time = level.virtual_time;
                let queue = &mut level.queues[index];
                if queue.waiting.is_empty() {
                    queue.served = queue.served.max(virtual_time);
                }
                queue.waiting.push_back((ticket, flow));
                Admission::Queued
            }
            _ => Admission::Rejected,
        }
    }

    /// Called when a request of the level has ended.
    /// Returns the tickets of the requests that are executed next.
    pub fn leave(&mut self, name: &str) -> Vec<u64> {
        if let Some(level) = self.levels.get_mut(name) {
            level.running = level.running.saturating_sub(1);
        }
        let mut next = self.start(name);
        // Other levels may now be able to borrow the freed seat.
        let others: Vec<String> = self
            .levels
            .keys()
            .filter(|other| *other != name)
            .cloned()
            .collect();
        for other in others {
            next.extend(self.start(&other));
        }
        next
    }

    /// Seats a request again that has left to wait for something else, even if no seat is free.
    /// Returns `false` if its level is gone.
    pub fn resume(&mut self, name: &str) -> bool {
        self.levels
            .get_mut(name)
            .map(|level| level.running += 1)
            .is_some()
    }

    /// Removes a waiting request. Returns `false` if it isn't waiting, because it is already being executed.
    pub fn cancel(&mut self, name: &str, ticket: u64) -> bool {
        let Some(level) = self.levels.get_mut(name) else {
            return false;
        };
        for queue in &mut level.queues {
            if let Some(at) = queue.waiting.iter().position(|(known, _)| *known == ticket) {
                queue.waiting.remove(at);
                return true;
            }
        }
        false
    }

    /// Returns each level's name, running requests, waiting requests and nominal seats.
    pub fn stats(&self) -> impl Iterator<Item = (&str, usize, usize, usize)> {
        self.levels
            .iter()
            .map(|(name, level)| (name.as_str(), level.running, level.waiting(), level.nominal))
    }

    /// Returns the number of a level's queues in which requests wait.
    pub fn active_queues(&self, name: &str) -> usize {
        let queues = self.levels.get(name).into_iter().flat_map(|level| &level.queues);
        queues.filter(|queue| !queue.waiting.is_empty()).count()
    }

    /// Whether the level has been removed from the configuration.
    pub fn is_draining(&self, name: &str) -> bool {
        self.levels.get(name).is_some_and(|level| level.draining)
    }

    fn start(&mut self, name: &str) -> Vec<u64> {
        let mut next = Vec::new();
        while self.has_seat(name) {
            let Some(ticket) = self.levels.get_mut(name).and_then(Level::next) else {
                break;
            };
            next.push(ticket);
        }
        next
    }

    /// Whether the level has a free seat, or can borrow one.
    fn has_seat(&self, name: &str) -> bool {
        let Some(level) = self.levels.get(name) else {
            return false;
        };
        if level.running < level.nominal {
            return true;
        }
        let borrowed = level.running - level.nominal;
        if level.borrows.is_some_and(|most| borrowed >= most) {
            return false;
        }
        let others = self
            .levels
            .iter()
            .filter(|(other, level)| *other != name && !level.exempt);
        let lent: usize = others
            .clone()
            .map(|(_, level)| level.lendable.min(level.nominal.saturating_sub(level.running)))
            .sum();
        let taken: usize = others
            .map(|(_, level)| level.running.saturating_sub(level.nominal))
            .sum();
        borrowed + taken < lent
    }
}

impl Level {
    fn configured(spec: PriorityLevelConfigurationSpec<'_>, nominal: usize, old: Self) -> Self {
        let percent =
            |percent: Option<i64>| Some(nominal.saturating_mul(percent?.try_into().ok()?).div_ceil(100));
        let queuing = spec.limited().limit_response().queuing();
        let number = |field, default: usize| {
            let value = queuing.get_as::<Option<i64>>(field);
            value.and_then(|value| value.try_into().ok()).unwrap_or(default)
        };
        let queues = if queuing.is_set() {
            number(QueuingConfiguration::QUEUES, 64).clamp(1, MAX_QUEUES)
        } else {
            0
        };
        let mut level = Self {
            exempt: spec.type_() == "Exempt",
            draining: false,
            nominal,
            lendable: percent(spec.limited().lendable_percent()).unwrap_or(0),
            borrows: percent(spec.limited().borrowing_limit_percent()),
            running: old.running,
            queues: vec![Queue::default(); queues],
            hand: number(QueuingConfiguration::HAND_SIZE, 8).clamp(1, queues.clamp(1, MAX_HAND)),
            queue_limit: number(QueuingConfiguration::QUEUE_LENGTH_LIMIT, 50),
            virtual_time: 0,
        };
        if old.queues.len() == queues {
            (level.queues, level.virtual_time) = (old.queues, old.virtual_time);
        } else {
            // The number of queues changed, so reassign the waiting requests in arrival order.
            let mut waiting: Vec<(u64, u64)> =
                old.queues.into_iter().flat_map(|queue| queue.waiting).collect();
            waiting.sort_unstable();
            for (ticket, flow) in waiting {
                let shortest = level
                    .hand_of(flow)
                    .min_by_key(|index| level.queues[*index].waiting.len());
                match shortest {
                    Some(index) => level.queues[index].waiting.push_back((ticket, flow)),
                    // The level no longer has queues; add a queue to hold the request that is still waiting.
                    None => level.queues.push(Queue {
                        waiting: VecDeque::from([(ticket, flow)]),
                        served: 0,
                    }),
                }
            }
        }
        level
    }

    fn waiting(&self) -> usize {
        self.queues.iter().map(|queue| queue.waiting.len()).sum()
    }

    /// Deals the flow's hand of distinct queues from its hash (shuffle sharding).
    fn hand_of(&self, flow: u64) -> impl Iterator<Item = usize> + use<> {
        let mut deck: Vec<usize> = (0..self.queues.len()).collect();
        let mut rest = flow;
        let mut hand = Vec::with_capacity(self.hand);
        while hand.len() < self.hand && !deck.is_empty() {
            let count = u64::try_from(deck.len()).unwrap_or(1);
            let index = usize::try_from(rest % count).unwrap_or(0);
            rest = (rest / count) ^ rest.rotate_left(29);
            hand.push(deck.swap_remove(index));
        }
        hand.into_iter()
    }

    /// Dispatches the next waiting request and returns its ticket.
    fn next(&mut self) -> Option<u64> {
        let waiting = self.queues.iter_mut().filter(|queue| !queue.waiting.is_empty());
        let queue = waiting.min_by_key(|queue| queue.served)?;
        let (ticket, _) = queue.waiting.pop_front()?;
        self.virtual_time = queue.served;
        queue.served += 1;
        self.running += 1;
        Some(ticket)
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
