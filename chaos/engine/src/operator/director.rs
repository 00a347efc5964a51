//! Decides what happens to each request of the operator, and records the requests of a trial.

use super::{ApiFault, ApiKind, ApiTarget, is_about_state, resource_of};
use api_faults::{Action, Created, Event, Refusal, Request};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The index of an API server, and its number for a request.
pub type Key = (usize, u64);

/// What the caller has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reaction {
    Order(Key, Action),
    /// Change the request's object, and then order the request to proceed.
    Touch(Key, Box<Request>),
    /// Kill the operator, and then call [`Director::killed`].
    Kill,
}

/// A request of the operator or of a step.
#[derive(Debug, Clone, Default)]
pub struct Entry {
    pub at: Duration,
    /// The step in which it came. Step 0 is the operator's start.
    pub step: usize,
    pub is_of_operator: bool,
    pub request: Request,
    /// The status with which the server has handled it. A fault may have sent another one.
    pub status: Option<u16>,
    pub created: Option<Created>,
    /// What a fault did to it.
    pub remark: Option<&'static str>,
}

impl Entry {
    pub fn is_stored_write(&self) -> bool {
        self.request.is_write() && self.status.is_some_and(|status| status < 300)
    }
}

/// What has happened in a trial.
#[derive(Debug, Clone, Default)]
pub struct Trace {
    pub steps: usize,
    pub entries: Vec<Entry>,
    /// The resources that the operator watches.
    pub watched: BTreeSet<String>,
    /// The indexes of the faults that had an effect.
    pub effective: BTreeSet<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Waiting,
    /// A fault that takes time has an end once the step has written something, or its command has ended.
    Active(Option<Duration>),
    Over,
}

/// A request that hasn't ended. It may have come in an earlier trial.
struct Open {
    request: Request,
    entry: Option<usize>,
    /// The fault that hits this write.
    fault: Option<usize>,
}

#[derive(Default)]
pub struct Director {
    operator: String,
    faults: Vec<(ApiFault, Phase)>,
    trace: Trace,
    /// The store's revision before this step.
    revision: u64,
    /// How many writes of the operator were stored in this step.
    stored: usize,
    open: BTreeMap<Key, Open>,
    /// The requests that wait for the end of a fault.
    parked: BTreeSet<Key>,
    /// One entry for each watch that was ended and whose successor must get 410, with the index of the fault.
    expired: Vec<usize>,
    is_killing: bool,
}

impl Director {
    /// `operator` is the name of the user whose requests get faults.
    pub fn new(operator: &str) -> Self {
        Self {
            operator: operator.to_owned(),
            ..Self::default()
        }
    }

    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    pub fn begin_trial(&mut self, faults: &[ApiFault]) {
        self.faults = faults
            .iter()
            .map(|fault| (fault.clone(), Phase::Waiting))
            .collect();
        self.trace = Trace::default();
        self.expired.clear();
        for open in self.open.values_mut() {
            (open.entry, open.fault) = (None, None);
        }
    }

    /// Begins the next step, and the faults of its watches. Call this before its command.
    pub fn begin_step(&mut self, revision: u64, now: Duration) -> Vec<Reaction> {
        (self.revision, self.stored) = (revision, 0);
        self.trace.steps += 1;
        let watched = Vec::from_iter(self.watches().map(|(_, resource)| resource));
        self.trace.watched.extend(watched);
        let mut reactions = Vec::new();
        for index in 0..self.faults.len() {
            let (fault, phase) = &mut self.faults[index];
            if fault.step != self.trace.steps || !fault.kind.hits_watches() {
                continue;
            }
            *phase = Phase::Active(None);
            let fault = fault.clone();
            for key in self.watches_of(&fault) {
                let (action, remark) = match fault.kind {
                    ApiKind::LateWatch => (delay(&fault), "its events come late from now on"),
                    ApiKind::StaleWatch => (Action::Stall, "it is silent for a while"),
                    _ => (Action::End, "it is ended"),
                };
                self.expired
                    .extend((fault.kind == ApiKind::ExpiredWatch).then_some(index));
                self.trace
                    .effective
                    .extend((action == Action::End).then_some(index));
                self.remark_on_watch(key, remark, now);
                reactions.push(Reaction::Order(key, action));
            }
        }
        reactions
    }

    /// Lets the faults of watches end in their time, even if the step has written nothing.
    pub fn command_ended(&mut self, now: Duration) {
        for (fault, phase) in &mut self.faults {
            if *phase == Phase::Active(None) {
                *phase = Phase::Active(Some(now + fault.lasts));
            }
        }
    }

    /// How many watches of the operator are being served.
    pub fn open_watches(&self) -> usize {
        self.watches().count()
    }

    /// Whether a fault of this step has left the operator unsure of a write, so that it may yet repeat that.
    pub fn has_left_doubt(&self) -> bool {
        let mut effective = self.trace.effective.iter().map(|index| &self.faults[*index].0);
        effective.any(|fault| fault.step == self.trace.steps && fault.kind >= ApiKind::LostResponse)
    }

    /// Whether a fault still keeps the operator from its work.
    pub fn is_disturbing(&self) -> bool {
        self.is_killing
            || self
                .faults
                .iter()
                .any(|(_, phase)| matches!(phase, Phase::Active(_)))
    }

    /// Ends the faults that are due. [`Duration::MAX`] ends all of this step, also those that haven't begun.
    pub fn end_faults(&mut self, now: Duration) -> Vec<Reaction> {
        let mut reactions = Vec::new();
        for index in 0..self.faults.len() {
            let (fault, phase) = self.faults[index].clone();
            let is_due = matches!(phase, Phase::Active(Some(until)) if until <= now);
            if !is_due && (now < Duration::MAX || fault.step != self.trace.steps) {
                continue;
            }
            self.faults[index].1 = Phase::Over;
            if matches!(fault.kind, ApiKind::LateWatch | ApiKind::StaleWatch) {
                let watches = self.watches_of(&fault).into_iter();
                reactions.extend(watches.map(|key| Reaction::Order(key, Action::Proceed)));
            }
        }
        reactions.extend(self.unpark(now));
        reactions
    }

    /// The requests of the killed operator are refused, because nobody waits for them.
    pub fn killed(&mut self) -> Vec<Reaction> {
        self.is_killing = false;
        let parked = std::mem::take(&mut self.parked).into_iter();
        parked
            .map(|key| Reaction::Order(key, Action::Refuse(Refusal::Internal)))
            .collect()
    }

    pub fn notice(&mut self, key: Key, event: Event, now: Duration) -> Vec<Reaction> {
        match event {
            Event::Arrived(request) => return Vec::from_iter(self.arrived(key, *request, now)),
            Event::Handled { status, created } => {
                return Vec::from_iter(self.handled(key, status, created, now));
            }
            Event::Withheld => {
                let fault = self.open.get(&key).and_then(|open| self.active_on(&open.request));
                self.trace.effective.extend(fault);
            }
            Event::Closed => {
                self.open.remove(&key);
                self.parked.remove(&key);
            }
        }
        Vec::new()
    }

    fn arrived(&mut self, key: Key, request: Request, now: Duration) -> Option<Reaction> {
        if !is_about_state(&request) {
            return Some(Reaction::Order(key, Action::Proceed));
        }
        let is_of_operator = request.user == self.operator;
        if is_of_operator && request.is_watch() {
            self.trace.watched.insert(resource_of(&request));
        }
        let entry = Some(self.trace.entries.len());
        self.trace.entries.push(Entry {
            at: now,
            step: self.trace.steps,
            is_of_operator,
            request: request.clone(),
            ..Entry::default()
        });
        self.open.insert(
            key,
            Open {
                request,
                entry,
                fault: None,
            },
        );
        if is_of_operator {
            self.decide(key, now)
        } else {
            Some(Reaction::Order(key, Action::Proceed))
        }
    }

    fn unpark(&mut self, now: Duration) -> Vec<Reaction> {
        let parked = if self.is_killing {
            BTreeSet::new()
        } else {
            std::mem::take(&mut self.parked)
        };
        parked
            .into_iter()
            .filter_map(|key| self.decide(key, now))
            .collect()
    }

    /// Returns `None` if the request has to wait.
    fn decide(&mut self, key: Key, now: Duration) -> Option<Reaction> {
        let request = self.open.get(&key)?.request.clone();
        let active = self
            .active_on(&request)
            .map(|index| (index, self.faults[index].0.clone()));
        let is_shut = active
            .as_ref()
            .is_some_and(|(_, fault)| fault.kind >= ApiKind::EndedWatch);
        if self.is_killing || (is_shut && request.is_watch()) {
            self.parked.insert(key);
            return None;
        }
        if request.is_write() {
            return Some(self.decide_write(key, request, now));
        }
        let accepts_any = request.resource_version == "0";
        let resumes = request.is_watch() && !accepts_any && !request.resource_version.is_empty();
        let target = ApiTarget::Watches(resource_of(&request));
        let owed = self
            .expired
            .iter()
            .position(|index| resumes && self.faults[*index].0.target == target);
        let (action, remark) = match (owed, active) {
            (Some(position), _) => {
                self.expired.remove(position);
                (Action::Refuse(Refusal::Expired), Some("it gets 410"))
            }
            _ if self.is_throttling() => (Action::Refuse(Refusal::TooManyRequests), Some("it gets 429")),
            (_, Some((index, fault))) => match (fault.kind, &*request.verb) {
                (ApiKind::LateWatch, "watch") => (delay(&fault), Some("its events come late")),
                (ApiKind::StaleWatch, "watch") => (Action::Stall, Some("it is silent for a while")),
                (ApiKind::StaleWatch, "list") if accepts_any => {
                    self.trace.effective.insert(index);
                    (
                        Action::ListAt(self.revision),
                        Some("it gets the state before this step"),
                    )
                }
                _ => (Action::Proceed, None),
            },
            _ => (Action::Proceed, None),
        };
        self.remark(key, remark);
        Some(Reaction::Order(key, action))
    }

    fn decide_write(&mut self, key: Key, request: Request, now: Duration) -> Reaction {
        let is_due = |(fault, phase): &(ApiFault, Phase)| {
            let is_reached = matches!(fault.target, ApiTarget::Write(number) if number <= self.stored + 1);
            let is_possible = fault.kind != ApiKind::Conflict || request.is_conditional;
            *phase == Phase::Waiting && fault.step == self.trace.steps && is_reached && is_possible
        };
        let due = self
            .faults
            .iter()
            .position(is_due)
            .filter(|_| !self.is_throttling());
        if let Some((index, open)) = due.zip(self.open.get_mut(&key)) {
            let (fault, phase) = &mut self.faults[index];
            (*phase, open.fault) = (Phase::Over, Some(index));
            match fault.kind {
                ApiKind::Conflict => return Reaction::Touch(key, Box::new(request)),
                ApiKind::Throttle => *phase = Phase::Active(Some(now + fault.lasts)),
                _ => return Reaction::Order(key, Action::Execute),
            }
            self.trace.effective.insert(index);
        }
        if self.is_throttling() {
            self.remark(key, Some("it gets 429"));
            return Reaction::Order(key, Action::Refuse(Refusal::TooManyRequests));
        }
        Reaction::Order(key, Action::Proceed)
    }

    fn handled(
        &mut self,
        key: Key,
        status: u16,
        created: Option<Created>,
        now: Duration,
    ) -> Option<Reaction> {
        let open = self.open.get(&key)?;
        let fault = open.fault;
        let is_stored = open.request.is_write() && status < 300;
        if let Some(entry) = open.entry.map(|entry| &mut self.trace.entries[entry]) {
            (entry.status, entry.created) = (Some(status), created);
        }
        if is_stored && open.request.user == self.operator {
            self.stored += 1;
        } else if is_stored {
            // A command may wait for the operator, so a fault can't last until the command ends.
            for (fault, phase) in &mut self.faults {
                if fault.kind.hits_watches() && matches!(phase, Phase::Active(_)) {
                    *phase = Phase::Active(Some(now + fault.lasts));
                }
            }
        }
        let index = fault?;
        let (remark, reaction) = match self.faults[index].0.kind {
            ApiKind::Conflict if status == 409 => ("somebody else has just changed the object", None),
            ApiKind::Conflict => return None,
            _ if !is_stored => {
                self.faults[index].1 = Phase::Waiting;
                return Some(Reaction::Order(key, Action::Proceed));
            }
            ApiKind::Kill => {
                self.parked.insert(key);
                let is_first = !std::mem::replace(&mut self.is_killing, true);
                (
                    "the operator is killed before it gets the response",
                    is_first.then_some(Reaction::Kill),
                )
            }
            _ => {
                let refusal = Reaction::Order(key, Action::Refuse(Refusal::Internal));
                ("it is stored, but gets 500", Some(refusal))
            }
        };
        self.trace.effective.insert(index);
        self.remark(key, Some(remark));
        reaction
    }

    fn is_throttling(&self) -> bool {
        let mut faults = self.faults.iter();
        faults.any(|(fault, phase)| fault.kind == ApiKind::Throttle && matches!(phase, Phase::Active(_)))
    }

    /// The active fault of the watches of this request's resource.
    fn active_on(&self, request: &Request) -> Option<usize> {
        let target = ApiTarget::Watches(resource_of(request));
        self.faults
            .iter()
            .position(|(fault, phase)| fault.target == target && matches!(phase, Phase::Active(_)))
    }

    /// The operator's watches that are being served, each with its resource.
    fn watches(&self) -> impl Iterator<Item = (Key, String)> {
        let open = self.open.iter().filter(|(key, open)| {
            open.request.is_watch() && open.request.user == self.operator && !self.parked.contains(key)
        });
        open.map(|(key, open)| (*key, resource_of(&open.request)))
    }

    fn watches_of(&self, fault: &ApiFault) -> Vec<Key> {
        let hit = self.watches().filter(
            |(_, resource)| matches!(&fault.target, ApiTarget::Watches(target) if target == resource),
        );
        hit.map(|(key, _)| key).collect()
    }

    fn remark(&mut self, key: Key, remark: Option<&'static str>) {
        if let Some(entry) = self.open.get(&key).and_then(|open| open.entry) {
            self.trace.entries[entry].remark = remark;
        }
    }

    /// Lists a watch again at the time of its fault, because it has begun long before.
    fn remark_on_watch(&mut self, key: Key, remark: &'static str, now: Duration) {
        self.trace.entries.extend(self.open.get(&key).map(|open| Entry {
            at: now,
            step: self.trace.steps,
            is_of_operator: true,
            request: open.request.clone(),
            remark: Some(remark),
            ..Entry::default()
        }));
    }
}

fn delay(fault: &ApiFault) -> Action {
    Action::Delay(u32::try_from(fault.lasts.as_millis()).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests;
