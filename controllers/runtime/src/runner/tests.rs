//! The runner with small controllers that misbehave.

use super::intake::RECENT_KEYS;
use super::standby::MIN_KEYS;
use super::{Cache, Context, Controller, Executor, Fence, Informers, Runner, Watches, bound_waiting_keys};
use crate::action::{Action, Plan};
use crate::object::{Key, ResourceType};
use crate::testing::object;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kubeclient::EventRecorder;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use test_api::{Api, Faults, Process, World};

/// One worker that plans for the names of ConfigMaps.
struct Scripted {
    maps: Cache<ConfigMap>,
    api: Api,
    script: fn(&str, &Api) -> Plan,
    plans: AtomicUsize,
}

impl Controller for Scripted {
    fn name(&self) -> &'static str {
        "scripted"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.on(&self.maps, |change| {
            assert_ne!(change.key, "default/bad-change");
            if change.key == "default/owner" && change.new.is_none() {
                return (1..=MIN_KEYS)
                    .rev()
                    .map(|age| Key::new("default", &format!("gone-{age}")))
                    .collect();
            }
            change
                .new
                .iter()
                .map(|map| Key::from_meta(&map.metadata))
                .collect()
        });
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        self.plans.fetch_add(1, SeqCst);
        (self.script)(&key.name, &self.api)
    }

    fn workers(&self) -> usize {
        1
    }
}

/// Runs for a simulated minute. Returns the server and the number of plans.
fn run(names: &[&str], script: fn(&str, &Api) -> Plan) -> (Api, usize) {
    run_after_standby(names, None, script)
}

/// Like [`run`]. With `deleted`, the process first stands by while that ConfigMap is deleted.
fn run_after_standby(names: &[&str], deleted: Option<&str>, script: fn(&str, &Api) -> Plan) -> (Api, usize) {
    World::run(0, &[], None, |world| run_in(world, names, deleted, script))
}

async fn run_in(
    world: World,
    names: &[&str],
    deleted: Option<&str>,
    script: fn(&str, &Api) -> Plan,
) -> (Api, usize) {
    for name in names {
        world.api.create(
            "configmaps",
            json!({"metadata": {"name": name, "namespace": "default"}}),
        );
    }
    let client = Process::new(&world, "leader", Faults::NONE).client();
    let env = world.env();
    let informers = Arc::new(Informers::new(client.clone(), &env));
    let controller = Arc::new(Scripted {
        maps: informers.cache(),
        api: world.api.clone(),
        script,
        plans: AtomicUsize::new(0),
    });
    let events = EventRecorder::new(client.clone(), &env, "test", None);
    let executor = Arc::new(Executor::new(client, events, env.injected_bug));
    let runner = Runner::new(controller.clone(), executor, Arc::clone(&informers), &env, None);
    let runner = Arc::new(runner);
    let _dispatchers = informers.start();
    if let Some(name) = deleted {
        tokio::spawn(bound_waiting_keys(vec![Arc::clone(&runner)], informers));
        tokio::time::sleep(Duration::from_secs(10)).await;
        world.api.delete("configmaps", "default", name, None);
        tokio::time::sleep(Duration::from_secs(90)).await;
    }
    tokio::time::timeout(Duration::from_secs(60), runner.run(Fence::Open))
        .await
        .unwrap_err();
    (world.api, controller.plans.load(SeqCst))
}

/// Creates a Secret, unless it exists.
fn ensure(api: &Api, name: &str) -> Option<Action> {
    let secret = object::<Secret>(json!({"metadata": {"name": name, "namespace": "default"}}));
    api.get("secrets", "default", name)
        .is_none()
        .then(|| Action::create(secret.as_ref()))
}

#[test]
fn a_panic_ends_one_plan_or_change_and_other_objects_go_on() {
    let (api, plans) = run(&["bad-change", "bad-plan", "good"], |name, api| {
        assert_ne!(name, "bad-plan");
        ensure(api, name).into_iter().collect::<Vec<_>>().into()
    });
    assert!(api.get("secrets", "default", "good").is_some());
    assert!((10..20).contains(&plans), "retries back off: {plans}");
}

#[test]
fn a_plan_that_was_cut_is_continued_after_other_objects() {
    let (api, plans) = run(&["large", "small"], |name, api| {
        let count = if name == "large" { 600 } else { 1 };
        let mut plan = Plan::nothing();
        plan.actions
            .batch((0..count).filter_map(|number| ensure(api, &format!("{name}-{number}"))));
        plan
    });
    assert_eq!((api.list("secrets").len(), plans), (601, 3));
    let written = |name| api.history().find(name).unwrap();
    assert!(written("small-0") < written("large-500"));
}

#[test]
fn a_rejected_write_neither_ends_a_sweep_nor_slows_its_period() {
    let (api, plans) = run(&["all"], |name, api| {
        let rejected = Action::DeletePath("/api/v1/namespaces/default/pods/missing".to_owned());
        let mut plan = Plan::nothing();
        plan.actions
            .sweep([rejected].into_iter().chain(ensure(api, name)));
        plan.schedule_requeue(Duration::from_secs(1));
        plan
    });
    assert_eq!(api.list("secrets").len(), 1);
    assert!(plans >= 55, "{plans}");
}

#[test]
fn only_a_collection_that_is_not_served_gets_its_fallback() {
    let (api, _) = run(&["boats", "pods"], |name, api| {
        let resource = ResourceType {
            plural: name.to_owned(),
            ..ResourceType::for_kind::<ConfigMap>()
        };
        vec![Action::DeleteCollection {
            resource,
            namespace: "default".to_owned(),
            fallback: ensure(api, name).into_iter().collect(),
        }]
        .into()
    });
    let fell_back = ["boats", "pods"].map(|name| api.get("secrets", "default", name).is_some());
    assert_eq!(fell_back, [true, false]);
}

#[test]
fn a_plan_may_ask_for_any_delay() {
    let (_, plans) = run(&["a", "b"], |_, _| Plan {
        requeue_after: Some(Duration::MAX),
        ..Plan::default()
    });
    assert_eq!(plans, 2);
}

#[test]
fn a_standby_keeps_only_recent_keys_and_those_of_existing_objects() {
    let (api, plans) = run_after_standby(&["kept", "owner"], Some("owner"), |name, api| match name {
        "kept" | "owner" | "gone-1" => ensure(api, name).into_iter().collect::<Vec<_>>().into(),
        _ => Plan::nothing(),
    });
    let planned = ["kept", "owner", "gone-1"].map(|name| api.get("secrets", "default", name).is_some());
    assert_eq!((planned, plans), ([true, false, true], RECENT_KEYS + 1));
}

#[test]
fn an_event_names_its_controller_as_the_source() {
    let (api, _) = World::run(0, &[], None, |mut world| {
        world.api = Api::with_events(&world.env());
        run_in(world, &["a"], None, |name, _| {
            let secret = object::<Secret>(json!({"metadata": {"name": name, "namespace": "default"}}));
            vec![Action::record(secret.as_ref(), false, "Seen", String::new())].into()
        })
    });
    let events = api.list("events");
    assert_eq!(events[0]["source"]["component"], "scripted");
    assert_eq!(events[0]["reportingComponent"], "scripted");
}
