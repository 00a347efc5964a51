//! Decides what happens to each request of the operator, and records the requests of a trial.

use super::{ApiFault, ApiKind, Entry, Trace, is_about_state, resource_of};
use api_faults::{Action, Created, Event, Refusal, Request};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The next step can come early only if a step's command ends this soon after its last write. Otherwise that command
/// waits for the operator.
const COMMAND_PATIENCE: Duration = Duration::from_secs(3);

/// The index of an API server, and its number for a request.
pub type Key = (usize, u64);

/// What the caller has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reaction {
    Order(Key, Action),
    /// Kill the operator, and then call [`Director::killed`].
    Kill,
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
    /// The revision from which old lists are served.
    revision: u64,
    /// How many writes of the operator were stored in this step.
    stored: usize,
    open: BTreeMap<Key, Open>,
    /// The requests that wait for the end of a fault.
    parked: BTreeSet<Key>,
    /// The resource of each watch that was ended and whose successor must get 410.
    expired: Vec<String>,
    /// The write that each `failed-write` has hit, by the index of the fault. Its repetitions fail too.
    failing: BTreeMap<usize, Request>,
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
        self.trace = Trace {
            accepts_old_lists: self.trace.accepts_old_lists,
            ..Trace::default()
        };
        self.expired.clear();
        self.failing.clear();
        for open in self.open.values_mut() {
            (open.entry, open.fault) = (None, None);
        }
    }

    /// Begins the next step, its downtime and the faults of its watches. Call this before its command.
    pub fn begin_step(&mut self, revision: u64, now: Duration) -> Vec<Reaction> {
        (self.revision, self.stored) = (revision, 0);
        self.trace.steps += 1;
        let watched: Vec<_> = self.watches().map(|(_, resource)| resource).collect();
        self.trace.watched.extend(watched);
        let mut reactions = Vec::new();
        for index in 0..self.faults.len() {
            let (fault, phase) = &mut self.faults[index];
            let is_downtime = fault.kind == ApiKind::Downtime;
            if fault.step != self.trace.steps || !(fault.kind.hits_watches() || is_downtime) {
                continue;
            }
            *phase = Phase::Active(None);
            if is_downtime {
                self.is_killing = true;
                self.trace.effective.insert(index);
                reactions.push(Reaction::Kill);
            }
            let fault = fault.clone();
            for key in self.watches_of(&fault) {
                let (action, remark) = match fault.kind {
                    ApiKind::LateWatch => (delay(&fault), "its events come late from now on"),
                    ApiKind::StaleWatch | ApiKind::MissedStep => (Action::Stall, "it is silent for a while"),
                    _ => (Action::End, "it is ended"),
                };
                if fault.kind == ApiKind::ExpiredWatch {
                    self.expired.push(resource_of(&self.open[&key].request));
                }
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
    /// Returns whether the operator misses this step, so that the next one must follow at once.
    pub fn command_ended(&mut self, now: Duration) -> bool {
        let mut is_missed = false;
        for (fault, phase) in &mut self.faults {
            let misses = fault.kind == ApiKind::MissedStep && fault.step == self.trace.steps;
            match phase {
                Phase::Active(until) if misses => (*until, is_missed) = (None, true),
                Phase::Active(until @ None) => *until = Some(now + fault.lasts),
                _ => {}
            }
        }
        is_missed
    }

    /// Returns whether a write of the operator waits for a later step, which must then follow at once.
    pub fn overtake(&mut self, now: Duration) -> bool {
        let mut is_overtaken = false;
        for (index, (fault, phase)) in self.faults.iter_mut().enumerate() {
            if fault.kind == ApiKind::EarlyStep
                && matches!(phase, Phase::Active(_))
                && self.trace.steps < fault.last_step()
            {
                (*phase, is_overtaken) = (Phase::Active(Some(now + COMMAND_PATIENCE)), true);
                self.trace.effective.insert(index);
            }
        }
        is_overtaken
    }

    /// Counts no fault of this trial, because it has shown nothing about the operator.
    pub fn void_trial(&mut self) {
        self.trace.effective.clear();
    }

    /// Begins the `rewind` with this index. The operator is killed, and its next caches begin at `revision`.
    /// Call [`Self::command_ended`] once it has started.
    pub fn rewind(&mut self, index: usize, revision: u64) -> Vec<Reaction> {
        self.faults[index].1 = Phase::Active(None);
        (self.revision, self.is_killing) = (revision, true);
        vec![Reaction::Kill]
    }

    /// How many watches of the operator are being served.
    pub fn open_watches(&self) -> usize {
        self.watches().count()
    }

    /// Whether a fault of this step has left the operator unsure of a write, so that it may yet repeat that.
    pub fn has_left_doubt(&self) -> bool {
        let mut effective = self.trace.effective.iter().map(|index| &self.faults[*index].0);
        effective.any(|fault| {
            fault.step == self.trace.steps
                && matches!(
                    fault.kind,
                    ApiKind::LostResponse | ApiKind::Kill | ApiKind::Downtime
                )
        })
    }

    /// Whether a step of this trial has both restarted the operator and refused or held its reads. It may exit if
    /// it can't start.
    pub fn has_hindered_start(&self) -> bool {
        let effective = || self.trace.effective.iter().map(|index| &self.faults[*index].0);
        let refuses = |fault: &&ApiFault| {
            matches!(
                fault.kind,
                ApiKind::FailedRead | ApiKind::Throttle | ApiKind::Downtime
            )
        };
        let mut kills = effective().filter(|fault| fault.kind.kills());
        kills.any(|kill| effective().filter(refuses).any(|fault| fault.step == kill.step))
    }

    /// Whether a fault still keeps the operator from its work.
    pub fn is_disturbing(&self) -> bool {
        self.is_killing
            || self
                .faults
                .iter()
                .any(|(_, phase)| matches!(phase, Phase::Active(_)))
    }

    /// Ends the faults that are due. [`Duration::MAX`] ends all up to this step, also those that haven't begun.
    pub fn end_faults(&mut self, now: Duration) -> Vec<Reaction> {
        let mut reactions = Vec::new();
        for index in 0..self.faults.len() {
            let (fault, phase) = self.faults[index].clone();
            let is_due = matches!(phase, Phase::Active(Some(until)) if until <= now);
            if !is_due && (now < Duration::MAX || fault.step > self.trace.steps) {
                continue;
            }
            self.faults[index].1 = Phase::Over;
            if matches!(phase, Phase::Active(_)) && fault.kind.holds_events() {
                for key in self.watches_of(&fault) {
                    reactions.push(self.release(key, &fault));
                }
            }
        }
        reactions.extend(self.unpark(now));
        reactions
    }

    /// Lets a watch go on. One that has held back a missed step expires, so that the step is never seen.
    fn release(&mut self, key: Key, fault: &ApiFault) -> Reaction {
        let resource = resource_of(&self.open[&key].request);
        let is_held = |entry: &Entry| {
            let is_of_step = !entry.is_of_operator && entry.step >= fault.step;
            is_of_step && entry.is_stored_write() && resource_of(&entry.request) == resource
        };
        if fault.kind == ApiKind::MissedStep && self.trace.entries.iter().any(is_held) {
            self.expired.push(resource);
            return Reaction::Order(key, Action::End);
        }
        Reaction::Order(key, Action::Proceed)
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
            Event::Arrived(request) => {
                return self.arrived(key, *request, now).into_iter().collect::<Vec<_>>();
            }
            Event::Handled { status, created } => {
                return self.handled(key, status, created, now).into_iter().collect();
            }
            Event::Withheld => {
                let fault = self.open.get(&key).and_then(|open| self.active_on(&open.request));
                // A rewind counts only with an old list.
                let fault = fault.filter(|index| self.faults[*index].0.kind != ApiKind::Rewind);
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
        self.trace.accepts_old_lists |=
            is_of_operator && request.verb == "list" && request.resource_version == "0";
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
            .is_some_and(|(_, fault)| matches!(fault.kind, ApiKind::EndedWatch | ApiKind::ExpiredWatch));
        let is_held = self.open[&key].fault.is_some_and(|index| {
            matches!(&self.faults[index], (fault, Phase::Active(_)) if fault.kind == ApiKind::EarlyStep)
        });
        if self.is_killing || self.is_active(ApiKind::Downtime) || is_held || (is_shut && request.is_watch())
        {
            self.parked.insert(key);
            return None;
        }
        if request.is_write() {
            return self.decide_write(key, request, now);
        }
        if let Some(index) = self.failing_read(&request, now) {
            return Some(self.fail(key, index));
        }
        let accepts_any = request.resource_version == "0";
        let resumes = request.is_watch() && !accepts_any && !request.resource_version.is_empty();
        let resource = resource_of(&request);
        let owed = self.expired.iter().position(|owed| resumes && *owed == resource);
        let (action, remark) = match (owed, active) {
            (Some(position), _) => {
                self.expired.remove(position);
                (Action::Refuse(Refusal::Expired), Some("it gets 410"))
            }
            _ if self.is_throttling() => (Action::Refuse(Refusal::TooManyRequests), Some("it gets 429")),
            (_, Some((index, fault))) => match (fault.kind, &*request.verb) {
                (ApiKind::LateWatch, "watch") => (delay(&fault), Some("its events come late")),
                (ApiKind::StaleWatch | ApiKind::MissedStep, "watch") => {
                    (Action::Stall, Some("it is silent for a while"))
                }
                (ApiKind::Rewind, "watch") if resumes => (Action::Stall, Some("it is silent for a while")),
                (ApiKind::Rewind, "list") if accepts_any => {
                    self.trace.effective.insert(index);
                    self.faults[index].1 = Phase::Active(Some(now + fault.lasts));
                    (Action::ListAt(self.revision), Some("it gets an earlier state"))
                }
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

    /// Returns the `failed-read` that hits a request. It begins with the first one.
    fn failing_read(&mut self, request: &Request, now: Duration) -> Option<usize> {
        let hits = |(fault, phase): &(ApiFault, Phase)| {
            fault.step == self.trace.steps && *phase != Phase::Over && fault.target.names_read(request)
        };
        let index = self.faults.iter().position(hits)?;
        let (fault, phase) = &mut self.faults[index];
        if *phase == Phase::Waiting {
            *phase = Phase::Active(Some(now + fault.lasts));
        }
        Some(index)
    }

    /// Refuses a request with the error of a fault.
    fn fail(&mut self, key: Key, index: usize) -> Reaction {
        let (refusal, remark) = self.faults[index].0.error.refusal();
        self.trace.effective.insert(index);
        self.remark(key, Some(remark));
        Reaction::Order(key, Action::Refuse(refusal))
    }

    fn decide_write(&mut self, key: Key, request: Request, now: Duration) -> Option<Reaction> {
        let is_repeated = |(index, failed): &(&usize, &Request)| {
            **failed == request && matches!(self.faults[**index].1, Phase::Active(_))
        };
        if let Some((&index, _)) = self.failing.iter().find(is_repeated) {
            return Some(self.fail(key, index));
        }
        let is_due = |(fault, phase): &(ApiFault, Phase)| {
            let is_reached = fault
                .target
                .write()
                .is_some_and(|number| number <= self.stored + 1);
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
                ApiKind::Conflict => return Some(Reaction::Order(key, Action::Touch)),
                ApiKind::EarlyStep => {
                    *phase = Phase::Active(Some(now + COMMAND_PATIENCE));
                    self.parked.insert(key);
                    self.remark(key, Some("it waits until the next steps have run"));
                    return None;
                }
                ApiKind::FailedWrite => {
                    *phase = Phase::Active(Some(now + fault.lasts));
                    self.failing.insert(index, request);
                    return Some(self.fail(key, index));
                }
                ApiKind::Throttle => *phase = Phase::Active(Some(now + fault.lasts)),
                _ => return Some(Reaction::Order(key, Action::Execute)),
            }
            self.trace.effective.insert(index);
        }
        if self.is_throttling() {
            self.remark(key, Some("it gets 429"));
            return Some(Reaction::Order(key, Action::Refuse(Refusal::TooManyRequests)));
        }
        Some(Reaction::Order(key, Action::Proceed))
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
                if fault.kind.follows_command() && matches!(phase, Phase::Active(_)) {
                    let awaits_step = self.trace.steps < fault.last_step();
                    let lasts = if awaits_step {
                        COMMAND_PATIENCE
                    } else {
                        fault.lasts
                    };
                    *phase = Phase::Active(Some(now + lasts));
                }
            }
        }
        let index = fault?;
        let (remark, reaction) = match self.faults[index].0.kind {
            // The failed `test` of a JSON patch gets 422.
            ApiKind::Conflict if matches!(status, 409 | 422) => {
                ("somebody else has just changed the object", None)
            }
            ApiKind::Conflict | ApiKind::EarlyStep => return None,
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
        self.is_active(ApiKind::Throttle)
    }

    fn is_active(&self, kind: ApiKind) -> bool {
        let mut faults = self.faults.iter();
        faults.any(|(fault, phase)| fault.kind == kind && matches!(phase, Phase::Active(_)))
    }

    /// The active fault of the watches of this request's resource.
    fn active_on(&self, request: &Request) -> Option<usize> {
        let resource = resource_of(request);
        let mut faults = self.faults.iter();
        faults.position(|(fault, phase)| {
            fault.target.names_watch(&resource) && matches!(phase, Phase::Active(_))
        })
    }

    /// The operator's watches that are being served, each with its resource.
    fn watches(&self) -> impl Iterator<Item = (Key, String)> {
        let open = self.open.iter().filter(|(key, open)| {
            open.request.is_watch() && open.request.user == self.operator && !self.parked.contains(key)
        });
        open.map(|(key, open)| (*key, resource_of(&open.request)))
    }

    fn watches_of(&self, fault: &ApiFault) -> Vec<Key> {
        let hit = self
            .watches()
            .filter(|(_, resource)| fault.target.names_watch(resource));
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
