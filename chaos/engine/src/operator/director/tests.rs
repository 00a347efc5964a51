use super::{Director, Reaction};
use crate::operator::read_scenario;
use api_faults::{Event, Request};
use std::time::Duration;

/// A trial in its first step. The operator has had a watch of boats, with the number 0, since before.
struct Trial {
    director: Director,
    requests: u64,
    now: Duration,
    began_with: String,
}

fn shown(reactions: Vec<Reaction>) -> String {
    let shown = reactions.iter().map(|reaction| match reaction {
        Reaction::Order((_, number), action) => format!("{number} {action:?}"),
        Reaction::Kill => "Kill".to_owned(),
    });
    shown.into_iter().collect::<Vec<_>>().join(", ")
}

impl Trial {
    fn new(fault: &str) -> Self {
        let mut trial = Self {
            director: Director::new("operator"),
            requests: 0,
            now: Duration::ZERO,
            began_with: String::new(),
        };
        trial.ask("operator watch boats 5");
        let faults = read_scenario(format!("faults: [{{step: 1, {fault}}}]").as_bytes(), 2).unwrap();
        trial.director.begin_trial(&faults);
        trial.began_with = shown(trial.director.begin_step(9, trial.now));
        trial
    }

    /// Takes the user, the verb, the resource and perhaps a resource version.
    fn ask(&mut self, words: &str) -> String {
        let mut words = words.split(' ').map(str::to_owned);
        let [user, verb, resource, resource_version] = [(); 4].map(|()| words.next().unwrap_or_default());
        let is_conditional = verb == "update";
        let request = Request {
            user,
            verb,
            resource,
            resource_version,
            is_conditional,
            ..Request::default()
        };
        self.requests += 1;
        self.tell(Event::Arrived(Box::new(request)))
    }

    fn handle(&mut self, status: u16) -> String {
        self.tell(Event::Handled {
            status,
            created: None,
        })
    }

    fn tell(&mut self, event: Event) -> String {
        shown(self.director.notice((0, self.requests - 1), event, self.now))
    }

    fn wait(&mut self, milliseconds: u64) -> String {
        self.now += Duration::from_millis(milliseconds);
        shown(self.director.end_faults(self.now))
    }

    fn had_effect(&self) -> bool {
        !self.director.trace().effective.is_empty()
    }
}

#[test]
fn only_a_stored_write_of_the_operator_loses_its_response() {
    let mut trial = Trial::new("fault: lost-response, write: 2");
    for request in [
        "operator create pods",
        "steps create pods",
        "operator create events",
    ] {
        assert!(
            trial.ask(request).ends_with("Proceed") && trial.handle(201).is_empty(),
            "{request}"
        );
    }
    assert_eq!(
        [trial.ask("operator create pods"), trial.handle(409)],
        ["4 Execute", "4 Proceed"]
    );
    assert!(!trial.had_effect());
    assert_eq!(
        [trial.ask("operator create pods"), trial.handle(201)],
        ["5 Execute", "5 Refuse(Internal)"]
    );
    assert!(trial.had_effect() && trial.ask("operator create pods") == "6 Proceed");
}

#[test]
fn no_request_passes_between_the_write_and_the_kill() {
    let mut trial = Trial::new("fault: kill, write: 1");
    assert_eq!(
        [trial.ask("operator create pods"), trial.handle(201)],
        ["1 Execute", "Kill"]
    );
    assert_eq!([trial.ask("operator create pods"), trial.wait(5000)], ["", ""]);
    assert_eq!(
        shown(trial.director.killed()),
        "1 Refuse(Internal), 2 Refuse(Internal)"
    );
    assert_eq!(trial.ask("operator list pods"), "3 Proceed");
}

#[test]
fn a_conflict_is_real_and_needs_a_conditional_write() {
    let mut trial = Trial::new("fault: conflict, write: 1");
    assert_eq!(
        [
            trial.ask("operator patch boats"),
            trial.ask("operator update boats")
        ],
        ["1 Proceed", "2 Touch"]
    );
    assert!(trial.handle(409).is_empty() && trial.had_effect());
}

#[test]
fn throttling_ends_in_its_time() {
    let mut trial = Trial::new("fault: throttle, write: 1");
    assert_eq!(trial.ask("operator create pods"), "1 Refuse(TooManyRequests)");
    assert_eq!(
        [trial.ask("operator get pods"), trial.ask("steps get pods")],
        ["2 Refuse(TooManyRequests)", "3 Proceed"]
    );
    trial.wait(1000);
    assert_eq!(trial.ask("operator create pods"), "4 Proceed");
}

#[test]
fn an_expired_watch_resumes_after_the_steps_write_and_gets_410_once() {
    let mut trial = Trial::new("fault: expired-watch, resource: boats");
    assert_eq!(trial.began_with, "0 End");
    assert_eq!([trial.ask("operator watch boats 5"), trial.wait(5000)], ["", ""]);
    trial.ask("steps delete boats");
    trial.handle(200);
    assert_eq!([trial.wait(999), trial.wait(1)], ["", "1 Refuse(Expired)"]);
    assert!(trial.ask("operator watch boats 11") == "3 Proceed" && !trial.director.is_disturbing());
}

#[test]
fn a_stale_watch_counts_only_if_it_hides_something() {
    let mut trial = Trial::new("fault: stale-watch, resource: boats");
    assert_eq!(trial.began_with, "0 Stall");
    assert!(trial.ask("operator list boats") == "1 Proceed" && !trial.had_effect());
    assert!(trial.ask("operator list boats 0") == "2 ListAt(9)" && trial.had_effect());
    trial.director.command_ended(trial.now);
    assert_eq!(trial.wait(1000), "0 Proceed");
}

#[test]
fn a_failed_write_and_its_repetitions_are_never_handled() {
    let mut trial = Trial::new("fault: failed-write, write: 1, error: 503");
    let asked = [
        "operator create pods",
        "operator create pods",
        "operator update boats",
    ];
    assert_eq!(
        asked.map(|request| trial.ask(request)),
        ["1 Refuse(Unavailable)", "2 Refuse(Unavailable)", "3 Proceed"]
    );
    trial.wait(1000);
    assert!(trial.ask("operator create pods") == "4 Proceed" && trial.had_effect());
}

#[test]
fn a_failed_read_begins_with_the_first_read_of_its_resource() {
    let mut trial = Trial::new("fault: failed-read, resource: secrets, error: reset");
    trial.wait(5000);
    let asked = [
        "operator get pods",
        "steps get secrets",
        "operator watch secrets",
        "operator get secrets",
    ];
    assert_eq!(
        asked.map(|request| trial.ask(request)),
        ["1 Proceed", "2 Proceed", "3 Proceed", "4 Refuse(Reset)"]
    );
    trial.wait(1000);
    assert_eq!(trial.ask("operator get secrets"), "5 Proceed");
}

#[test]
fn a_rewind_reaches_only_lists_that_accept_any_revision() {
    let mut trial = Trial::new("fault: rewind, to: 0, for: 3s");
    assert_eq!(shown(trial.director.rewind(0, 4)), "Kill");
    trial.director.killed();
    assert!(trial.ask("operator list boats") == "1 Proceed" && !trial.had_effect());
    assert!(trial.ask("operator list boats 0") == "2 ListAt(4)" && trial.had_effect());
    assert_eq!(
        [
            trial.ask("operator watch boats 4"),
            trial.ask("operator get boats")
        ],
        ["3 Stall", "4 Proceed"]
    );
    assert_eq!([trial.wait(2999), trial.wait(1)], ["", "0 Proceed, 3 Proceed"]);
}

#[test]
fn the_events_of_a_missed_step_never_arrive() {
    let mut trial = Trial::new("fault: missed-step");
    assert_eq!(trial.began_with, "0 Stall");
    trial.ask("steps patch boats");
    trial.handle(200);
    assert!(trial.director.command_ended(trial.now) && trial.wait(9000).is_empty());
    trial.director.begin_step(10, trial.now);
    assert!(!trial.director.command_ended(trial.now));
    assert_eq!(
        [trial.wait(1000), trial.ask("operator watch boats 5")],
        ["0 End", "2 Refuse(Expired)"]
    );
}

#[test]
fn a_step_that_waits_for_the_operator_is_not_missed() {
    let mut trial = Trial::new("fault: missed-step");
    trial.ask("steps delete boats");
    trial.handle(200);
    assert!(trial.wait(3000) == "0 End" && !trial.director.command_ended(trial.now));
}

#[test]
fn an_operator_gets_no_response_until_its_downtime_is_over() {
    let mut trial = Trial::new("fault: downtime");
    assert_eq!(trial.began_with, "Kill");
    trial.director.killed();
    assert_eq!([trial.ask("operator list boats 0"), trial.wait(9000)], ["", ""]);
    assert_eq!(
        [trial.ask("steps create boats"), trial.handle(201)],
        ["2 Proceed", ""]
    );
    assert_eq!([trial.wait(999), trial.wait(1)], ["", "1 Proceed"]);
    assert!(trial.had_effect() && !trial.director.is_disturbing());
}

#[test]
fn a_write_waits_until_the_next_step_has_written() {
    let mut trial = Trial::new("fault: early-step, write: 1");
    assert!(!trial.director.overtake(trial.now));
    assert_eq!([trial.ask("operator create pods"), trial.wait(2000)], ["", ""]);
    assert!(trial.director.overtake(trial.now));
    trial.director.begin_step(10, trial.now);
    assert_eq!(
        [
            trial.wait(2000),
            trial.ask("steps delete boats"),
            trial.handle(200)
        ],
        ["", "2 Proceed", ""]
    );
    assert!(!trial.director.overtake(trial.now));
    assert_eq!([trial.wait(999), trial.wait(1)], ["", "1 Proceed"]);
    assert!(trial.had_effect());
}

#[test]
fn a_command_that_waits_for_the_operator_is_not_overtaken() {
    let mut trial = Trial::new("fault: early-step, write: 1");
    assert_eq!(
        [trial.ask("operator create pods"), trial.wait(3000)],
        ["", "1 Proceed"]
    );
    assert_eq!(trial.handle(201), "");
    assert!(!trial.director.overtake(trial.now) && !trial.had_effect());
}
