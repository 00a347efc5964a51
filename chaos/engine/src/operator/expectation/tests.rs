use crate::operator::{Expectation, History, Leniency, ObjectId, State};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const NONE: [&str; 0] = [];

/// The objects of a trial. All but claims count as written by the operator.
struct Trial {
    number: u32,
    history: History,
    written: BTreeSet<ObjectId>,
    uids: u32,
}

impl Trial {
    fn new(number: u32) -> Self {
        let mut history = History::default();
        history.begin_trial(&format!("ns{number}"));
        Self {
            number,
            history,
            written: BTreeSet::new(),
            uids: 0,
        }
    }

    fn create(mut self, resource: &str, name: &str, object: Value) -> Self {
        self.uids += 1;
        self.update(resource, name, object)
    }

    /// Writes the object that was created last.
    fn update(mut self, resource: &str, name: &str, mut object: Value) -> Self {
        let namespace = format!("ns{}", self.number);
        let metadata = &mut object["metadata"];
        metadata["name"] = name.into();
        metadata["namespace"] = namespace.clone().into();
        metadata["uid"] = format!("{:08}-aaaa-aaaa-aaaa-{:012}", self.number, self.uids).into();
        self.history.put(resource, object);
        self.written.extend((resource != "claims").then(|| ObjectId {
            resource: resource.to_owned(),
            namespace,
            name: name.to_owned(),
        }));
        self
    }

    fn delete(mut self, resource: &str, name: &str) -> Self {
        let metadata = json!({"namespace": format!("ns{}", self.number), "name": name});
        self.history.delete(resource, &json!({"metadata": metadata}));
        self
    }

    fn step(mut self) -> Self {
        self.history.begin_step(1);
        self
    }

    fn state(&self) -> State {
        State::new(&self.history, &self.written, &["status.attempts".to_owned()])
    }
}

fn learn(trial: impl Fn(u32) -> Trial) -> Expectation {
    Expectation::new(&trial(1).state(), &trial(2).state()).unwrap()
}

fn lenient(expectation: &Expectation, trial: &Trial, leniency: &Leniency) -> Vec<String> {
    let differences = expectation.differences(&trial.state(), leniency);
    differences.iter().map(ToString::to_string).collect()
}

fn differences(expectation: &Expectation, trial: &Trial) -> Vec<String> {
    lenient(expectation, trial, &Leniency::default())
}

fn secret(password: &str) -> Value {
    json!({"data": {"password": STANDARD.encode(password), "user": "eA=="}})
}

#[test]
fn what_differs_in_every_trial_is_no_difference() {
    let crews = |number, sizes: &[u32]| {
        (0..).zip(sizes).fold(Trial::new(number), |trial, (index, size)| {
            let name = format!("crew-abc{index}{number}");
            let status = json!({"size": size, "attempts": number, "url": format!("http://{name}.ns{number}.svc"),
                "since": format!("2026-01-0{number}T00:00:00.{number}Z")});
            trial.create("crews", &name, json!({"metadata": {"generateName": "crew-"}, "status": status}))
        })
    };
    let expectation = learn(|number| crews(number, &[3, 5]));
    assert_eq!(expectation.blind_spots().count(), 0);
    assert_eq!(differences(&expectation, &crews(3, &[5, 3])), NONE);
    assert_eq!(
        differences(&expectation, &crews(3, &[5, 4])),
        ["crews crew-* status.size: expected 3, found 4"]
    );
    assert_eq!(
        differences(&expectation, &crews(3, &[3, 3, 5])),
        ["crews crew-* (3): expected absent, found present"]
    );
    assert!(Expectation::new(&crews(1, &[3]).state(), &crews(2, &[3, 3]).state()).is_err());
}

#[test]
fn an_object_that_only_the_cluster_writes_must_be_there_or_gone_too() {
    let claims = |number, node: &str| {
        let claim = || json!({"spec": {"node": node}});
        Trial::new(number)
            .create("claims", "data-0", claim())
            .create("claims", "data-1", claim())
            .step()
    };
    let expectation = learn(|number| claims(number, "a").delete("claims", "data-1"));
    assert_eq!(
        differences(&expectation, &claims(3, "b")),
        ["claims data-1: expected absent, found present"]
    );
    // Their number may vary, unlike that of written objects.
    let varying = Expectation::new(
        &claims(1, "a").state(),
        &claims(2, "a").delete("claims", "data-1").state(),
    );
    assert_eq!(differences(&varying.unwrap(), &claims(3, "a")), NONE);
}

#[test]
fn a_new_object_is_created_twice_only_if_it_is_without_faults() {
    let once = |number| Trial::new(number).step().create("bindings", "view", json!({}));
    let twice = |number| {
        once(number)
            .delete("bindings", "view")
            .create("bindings", "view", json!({}))
    };
    assert_eq!(
        differences(&learn(once), &twice(3)),
        ["bindings view: expected that it is created once, found that it was deleted and created again"]
    );
    assert_eq!(differences(&learn(twice), &twice(3)), NONE);
    assert_eq!(differences(&learn(twice), &once(3)), NONE);
    let leniency = Leniency {
        has_passing_versions: true,
        ..Leniency::default()
    };
    assert_eq!(lenient(&learn(once), &twice(3), &leniency), NONE);
}

#[test]
fn an_object_is_replaced_if_and_only_if_it_is_without_faults() {
    let kept = |number| Trial::new(number).create("sets", "db", json!({})).step();
    let replaced = |number| kept(number).delete("sets", "db").create("sets", "db", json!({}));
    let lost = ["sets db: expected that it stays, found that it was deleted and created again"];
    assert_eq!(differences(&learn(kept), &replaced(3)), lost);
    assert_eq!(differences(&learn(replaced).again(), &replaced(3)), lost);
    assert_eq!(
        differences(&learn(replaced), &kept(3)),
        ["sets db: expected that it is deleted and created again, found that it has stayed"]
    );
    let hurried = Leniency {
        has_passing_versions: true,
        ..Leniency::default()
    };
    assert_eq!(lenient(&learn(replaced), &kept(3), &hurried), NONE);
}

#[test]
fn a_passing_object_must_have_been_there() {
    let migrated = |number| {
        Trial::new(number)
            .step()
            .create("jobs", "migrate", json!({}))
            .delete("jobs", "migrate")
    };
    assert_eq!(differences(&learn(migrated), &migrated(3)), NONE);
    assert_eq!(
        differences(&learn(migrated), &Trial::new(3)),
        ["jobs migrate: expected that it is created and deleted, found that it was never created"]
    );
}

#[test]
fn a_random_value_keeps_its_copies_and_is_never_shown() {
    let trial = |number, password: &str, copy: &str| {
        let url = json!({"data": {"url": format!("db://x:{copy}@db"), "at": format!("{number}1:00:00 UTC")}});
        let mut secret = secret(password);
        secret["status"] = json!({"at": format!("{}:00:00 UTC", 10 * number + password.len() as u32 - 8)});
        Trial::new(number)
            .create("secrets", "db", secret)
            .create("maps", "app", url)
    };
    let expectation =
        learn(|number| trial(number, &format!("password{number}"), &format!("password{number}")));
    assert_eq!(
        differences(&expectation, &trial(3, "another one", "another one")),
        NONE
    );
    assert_eq!(
        differences(&expectation, &trial(3, "password3", "password4")),
        ["maps app data.url: expected the value of data.password in secrets db, found another one"]
    );
    let emptied = trial(3, "password3", "password3").create(
        "secrets",
        "db",
        json!({"data": {"user": "eQ=="}, "status": {"at": 1}}),
    );
    assert_eq!(
        differences(&expectation, &emptied),
        [
            "secrets db: expected that it is created once, found that it was deleted and created again",
            "secrets db data.password: expected a secret value, found absent",
            "secrets db data.user: expected a secret value, found another one"
        ]
    );
}

#[test]
fn a_password_that_lasts_without_faults_must_last() {
    let made = |number| {
        Trial::new(number)
            .create("secrets", "db", secret(&format!("password{number}")))
            .step()
    };
    let rotated = |number| made(number).update("secrets", "db", secret(&format!("rotated-{number}")));
    assert_eq!(
        differences(&learn(made), &rotated(3)),
        ["secrets db data.password: expected that it keeps its value, found a new one"]
    );
    assert_eq!(differences(&learn(rotated), &rotated(3)), NONE);
}

#[test]
fn a_field_is_random_only_in_the_objects_in_which_it_differs() {
    let trial = |number, fixed: &str| {
        let drawn = Trial::new(number).create("secrets", "drawn", secret(&format!("password{number}")));
        drawn.create("secrets", "fixed", secret(fixed))
    };
    let expectation = learn(|number| trial(number, "given"));
    assert_eq!(
        expectation.blind_spots().collect::<Vec<_>>(),
        ["data.password of secrets"]
    );
    assert_eq!(differences(&expectation, &trial(3, "other")).len(), 1);
}

#[test]
fn a_missed_step_excuses_only_what_it_would_have_left() {
    let sized = |number, size: u32| Trial::new(number).create("sets", "db", json!({"spec": {"size": size}}));
    let grown = |number, size| sized(number, size).create("claims", "data-2", json!({}));
    let mut leniency = Leniency::default();
    leniency.miss(
        Some(&learn(|number| sized(number, 1))),
        &learn(|number| grown(number, 3)),
    );
    let expectation = learn(|number| grown(number, 2));
    assert_eq!(lenient(&expectation, &sized(3, 2), &leniency), NONE);
    assert_eq!(
        lenient(&expectation, &sized(3, 1), &leniency),
        ["sets db spec.size: expected 2, found 1"]
    );
}

#[test]
fn a_step_that_was_cut_short_excuses_no_lost_change_of_the_next_one() {
    let spec = |size: u32, class: &str| json!({"spec": {"size": size, "class": class}});
    let first = |number| Trial::new(number).create("sets", "db", spec(1, "old"));
    let second = |number, size, class| first(number).step().update("sets", "db", spec(size, class));
    let expectation = learn(|number| second(number, 3, "old"));
    let differences = |reached: &Trial, found: &Trial| {
        let mut leniency = Leniency::default();
        leniency.cut_short(None, &reached.state(), &learn(first));
        lenient(&expectation, found, &leniency)
    };
    let [nothing, all] = [Trial::new(3), first(3)];
    assert_eq!(differences(&nothing, &second(3, 3, "new")), NONE);
    assert_eq!(
        differences(&nothing, &second(3, 1, "new")),
        ["sets db spec.size: expected 3, found 1"]
    );
    assert_eq!(
        differences(&all, &second(3, 3, "new")),
        [r#"sets db spec.class: expected "old", found "new""#]
    );
}

#[test]
fn after_an_early_deletion_only_what_controllers_create_may_be_left() {
    let created = |number| {
        Trial::new(number)
            .create("roles", "db", json!({}))
            .create("claims", "data", json!({}))
    };
    let deleted = |number| {
        created(number)
            .step()
            .delete("roles", "db")
            .delete("claims", "data")
    };
    let mut leniency = Leniency::default();
    leniency.cut_short(None, &Trial::new(3).state(), &learn(created));
    assert_eq!(
        lenient(&learn(deleted), &created(3), &leniency),
        ["roles db: expected absent, found present"]
    );
}

#[test]
fn allocated_values_may_be_swapped_but_not_shared_or_changed() {
    let port = |number: u32| json!({"status": {"port": number}});
    let ports = |number, [web, api]: [u32; 2]| {
        Trial::new(number)
            .create("ports", "web", port(web))
            .create("ports", "api", port(api))
    };
    let expectation = learn(|number| ports(number, [1, 2]));
    let leniency = Leniency::new([&expectation]);
    let count = |trial: Trial| lenient(&expectation, &trial, &leniency).len();
    assert_eq!(
        [[2, 1], [1, 1], [1, 3]].map(|found| count(ports(3, found))),
        [0, 1, 1]
    );
    assert_eq!(count(ports(3, [2, 2]).step().update("ports", "api", port(1))), 1);
    let mut missed = leniency.clone();
    missed.miss(Some(&expectation), &expectation);
    assert_eq!(
        [[1, 3], [1, 1]].map(|found| lenient(&expectation, &ports(3, found), &missed).len()),
        [0, 1]
    );
}

#[test]
fn a_random_value_must_move_to_its_new_object() {
    let renamed = |number, password: &str| {
        let old = Trial::new(number).create("secrets", "old", secret(&format!("password{number}")));
        old.step()
            .delete("secrets", "old")
            .create("secrets", "new", secret(password))
    };
    let expectation = learn(|number| renamed(number, &format!("password{number}")));
    assert_eq!(differences(&expectation, &renamed(3, "password3")), NONE);
    assert_eq!(
        differences(&expectation, &renamed(3, "drawn-again")),
        ["secrets new data.password: expected a value from before the step, found a new one"]
    );
    assert_eq!(
        differences(&expectation.again(), &renamed(3, "password3").step()),
        NONE
    );
}

#[test]
fn long_values_are_shown_where_they_differ() {
    let trial =
        |number, end: &str| Trial::new(number).create("maps", "a", json!({"data": "x".repeat(500) + end}));
    let shown = differences(&learn(|number| trial(number, "right")), &trial(3, "wrong")).concat();
    assert!(
        shown.contains("xright\", found …x") && shown.ends_with("xwrong\""),
        "{shown}"
    );
}
