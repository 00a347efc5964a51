//! An operator written with the kube crate, with planted bugs for the faults of `trireme chaos operator`.
//!
//! A `Fleet` has a size, and names a ConfigMap with a course. The operator keeps that many `Boat`s on that
//! course, launches each one, and reports their number in the Fleet's status. Its only argument is the name
//! of a [`Bug`]. Without faults, all variants do the same. `docs/chaos-operators.md` is its tutorial.

use anyhow::Context as _;
use clap::{Parser, ValueEnum};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use kube_runtime::controller::{self, Action};
use kube_runtime::reflector::{self, ObjectRef, Store};
use kube_runtime::{Controller, WatchStreamExt as _, watcher};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use trireme_config::kubeconfig;

const GROUP: &str = "fleet.example.com";
const FLEET: &str = "fleet.example.com/fleet";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Bug {
    /// Takes a boat that isn't in its cache for one that doesn't exist, and generates names.
    /// Found by `late-watch`
    TrustsCache,
    /// Reads the course from a cache, and isn't told when that changes. Found by `stale-watch`
    MissesTrigger,
    /// Fills that cache from a watch that it never opens again. Found by `ended-watch`
    WatchesOnce,
    /// Deletes the boats at their fleet's event, instead of giving them an owner. Found by `expired-watch` and
    /// `downtime`
    NeedsEvent,
    /// Takes a status that got 409 for written. Found by `conflict`
    IgnoresConflict,
    /// Takes each status from 400 to 499 for permanent. Found by `throttle`
    GivesUp,
    /// Generates names, and repeats a creation that has failed. Found by `lost-response`
    RepeatsCreation,
    /// Launches a boat only right after creating it. Found by `kill`
    ForgetsLaunch,
    /// Answers a conflict with the old spec under the new version. Found by `early-step`
    RevertsSpec,
}

#[derive(Parser)]
struct Arguments {
    #[arg(value_enum)]
    bug: Option<Bug>,
}

struct Operator {
    client: Client,
    bug: Option<Bug>,
    boats: Store<DynamicObject>,
    courses: Store<ConfigMap>,
    /// The UID and the generation of each fleet with which a bug has finished.
    finished: Mutex<BTreeSet<(Option<String>, Option<i64>)>>,
}

fn resource(kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, "v1", kind))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let Arguments { bug } = Arguments::parse();
    let access = kubeconfig::read(&kubeconfig::path()?).context("failed to read the kubeconfig")?;
    let client = trireme_machines::access::Access::remote(&access)?.client;
    let all = |kind| Api::<DynamicObject>::all_with(client.clone(), &resource(kind));
    let maps = Api::<ConfigMap>::all(client.clone());
    let config = watcher::Config::default;

    let boats = reflector::store::Writer::new(resource("Boat"));
    let courses = reflector::store::Writer::default();
    let operator = Arc::new(Operator {
        client: client.clone(),
        bug,
        boats: boats.as_reader(),
        courses: courses.as_reader(),
        finished: Mutex::default(),
    });
    let mut controller = Controller::new_with(all("Fleet"), config(), resource("Fleet"))
        .with_config(controller::Config::default().debounce(Duration::from_millis(200)))
        .owns_with(all("Boat"), resource("Boat"), config());
    match bug {
        Some(Bug::TrustsCache) => {
            tokio::spawn(
                watcher(all("Boat"), config())
                    .default_backoff()
                    .reflect(boats)
                    .for_each(|_| async {}),
            );
        }
        Some(Bug::MissesTrigger) => {
            tokio::spawn(
                watcher(maps.clone(), config())
                    .default_backoff()
                    .reflect(courses)
                    .for_each(|_| async {}),
            );
        }
        Some(Bug::WatchesOnce) => drop(tokio::spawn(watch_once(maps.clone(), courses))),
        Some(Bug::NeedsEvent) => drop(tokio::spawn(delete_at_events(
            all("Fleet"),
            Arc::clone(&operator),
        ))),
        _ => {}
    }
    if bug != Some(Bug::MissesTrigger) {
        let fleets = controller.store();
        controller = controller.watches(maps, config(), move |map| {
            let uses = |fleet: &Arc<DynamicObject>| {
                fleet.namespace() == map.namespace() && fleet.data["spec"]["course"] == map.name_any()
            };
            let users = fleets.state().into_iter().filter(uses);
            users
                .map(|fleet| ObjectRef::from_obj_with(&*fleet, resource("Fleet")))
                .collect::<Vec<_>>()
        });
    }
    let retry = |fleet: Arc<DynamicObject>, error: &kube::Error, _| {
        eprintln!("failed to reconcile {}: {error}", fleet.name_any());
        Action::requeue(Duration::from_millis(300))
    };
    controller
        .run(reconcile, retry, operator)
        .for_each(|_| async {})
        .await;
    Ok(())
}

async fn reconcile(fleet: Arc<DynamicObject>, operator: Arc<Operator>) -> kube::Result<Action> {
    let version = (fleet.uid(), fleet.meta().generation);
    if operator.finished.lock().await.contains(&version) {
        return Ok(Action::await_change());
    }
    match (operator.reconcile(&fleet).await, operator.bug) {
        (Err(kube::Error::Api(status)), Some(Bug::GivesUp)) if status.code < 500 && status.code != 409 => {}
        (Err(kube::Error::Api(status)), Some(Bug::IgnoresConflict)) if status.code == 409 => {}
        (result, _) => return result.map(|()| Action::await_change()),
    }
    operator.finished.lock().await.insert(version);
    Ok(Action::await_change())
}

impl Operator {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn api(&self, kind: &str, fleet: &DynamicObject) -> Api<DynamicObject> {
        Api::namespaced_with(
            self.client.clone(),
            &fleet.namespace().unwrap_or_default(),
            &resource(kind),
        )
    }

    async fn reconcile(&self, cached: &DynamicObject) -> kube::Result<()> {
        let fleets = self.api("Fleet", cached);
        let boats = self.api("Boat", cached);
        // The cache may still have a fleet that is gone.
        let Some(mut fleet) = fleets.get_opt(&cached.name_any()).await? else {
            return Ok(());
        };
        let Some(course) = self.course(&fleet).await? else {
            return Ok(());
        };
        let size = fleet.data["spec"]["size"].as_u64().unwrap_or(0);
        let existing = self.boats_of(&fleet).await?;
        for number in 1..=size {
            let found = existing.iter().find(|boat| boat.data["spec"]["number"] == number);
            let boat = match found {
                Some(boat) => boat.clone(),
                None => {
                    self.create(&fleet, json!({"number": number, "course": course}))
                        .await?
                }
            };
            let name = boat.name_any();
            let parameters = PatchParams::default();
            if boat.data["spec"]["course"] != course {
                boats
                    .patch(
                        &name,
                        &parameters,
                        &Patch::Merge(json!({"spec": {"course": course}})),
                    )
                    .await?;
            }
            let is_launched = if self.has(Bug::ForgetsLaunch) {
                found.is_some()
            } else {
                boat.data["status"]["launched"] == true
            };
            if !is_launched {
                boats
                    .patch_status(
                        &name,
                        &parameters,
                        &Patch::Merge(json!({"status": {"launched": true}})),
                    )
                    .await?;
            }
        }
        for surplus in existing
            .iter()
            .filter(|boat| boat.data["spec"]["number"].as_u64() > Some(size))
        {
            boats
                .delete(&surplus.name_any(), &DeleteParams::default())
                .await?;
        }
        if fleet.data["status"]["boats"] != size {
            fleet.data["status"] = json!({"boats": size});
            let name = fleet.name_any();
            let mut replaced = fleets.replace_status(&name, &PostParams::default(), &fleet).await;
            if self.has(Bug::RevertsSpec)
                && matches!(&replaced, Err(kube::Error::Api(status)) if status.code == 409)
            {
                fleet.metadata.resource_version = fleets.get(&name).await?.resource_version();
                replaced = fleets.replace(&name, &PostParams::default(), &fleet).await;
            }
            replaced?;
        }
        Ok(())
    }

    async fn course(&self, fleet: &DynamicObject) -> kube::Result<Option<String>> {
        let namespace = fleet.namespace().unwrap_or_default();
        let name = fleet.data["spec"]["course"].as_str().unwrap_or_default();
        let map = if self.has(Bug::MissesTrigger) || self.has(Bug::WatchesOnce) {
            self.courses
                .get(&ObjectRef::new(name).within(&namespace))
                .map(Arc::unwrap_or_clone)
        } else {
            Api::<ConfigMap>::namespaced(self.client.clone(), &namespace)
                .get_opt(name)
                .await?
        };
        Ok(map.and_then(|map| map.data?.remove("heading")))
    }

    async fn boats_of(&self, fleet: &DynamicObject) -> kube::Result<Vec<DynamicObject>> {
        let uid = fleet.uid().unwrap_or_default();
        if self.has(Bug::TrustsCache) {
            let cached = self.boats.state().into_iter().map(Arc::unwrap_or_clone);
            return Ok(cached
                .filter(|boat| boat.labels().get(FLEET) == Some(&uid))
                .collect());
        }
        let in_fleet = ListParams::default().labels(&format!("{FLEET}={uid}"));
        Ok(self.api("Boat", fleet).list(&in_fleet).await?.items)
    }

    async fn create(&self, fleet: &DynamicObject, spec: Value) -> kube::Result<DynamicObject> {
        let name = format!("{}-{}", fleet.name_any(), spec["number"]);
        let mut boat = DynamicObject::new(&name, &resource("Boat")).data(json!({"spec": spec}));
        boat.labels_mut()
            .insert(FLEET.to_owned(), fleet.uid().unwrap_or_default());
        if !self.has(Bug::NeedsEvent) {
            boat.owner_references_mut()
                .extend(fleet.controller_owner_ref(&resource("Fleet")));
        }
        if self.has(Bug::TrustsCache) || self.has(Bug::RepeatsCreation) {
            boat.metadata.generate_name = boat.metadata.name.take().map(|name| name + "-");
        }
        let boats = self.api("Boat", fleet);
        let parameters = PostParams::default();
        match boats.create(&parameters, &boat).await {
            Err(_) if self.has(Bug::RepeatsCreation) => boats.create(&parameters, &boat).await,
            created => created,
        }
    }
}

async fn watch_once(
    maps: Api<ConfigMap>,
    mut cache: reflector::store::Writer<ConfigMap>,
) -> kube::Result<()> {
    let mut events = pin!(maps.watch(&WatchParams::default(), "0").await?);
    while let Some(event) = events.try_next().await? {
        if let WatchEvent::Added(map) | WatchEvent::Modified(map) = event {
            cache.apply_watcher_event(&watcher::Event::Apply(map));
        }
    }
    Ok(())
}

async fn delete_at_events(fleets: Api<DynamicObject>, operator: Arc<Operator>) {
    let mut events = pin!(watcher(fleets, watcher::Config::default()).default_backoff());
    while let Some(event) = events.next().await {
        let Ok(watcher::Event::Delete(fleet)) = event else {
            continue;
        };
        let boats = operator.api("Boat", &fleet);
        let parameters = DeleteParams::default();
        let delete_all = async || {
            for boat in operator.boats_of(&fleet).await? {
                boats.delete(&boat.name_any(), &parameters).await.map(drop)?;
            }
            Ok::<_, kube::Error>(())
        };
        while delete_all().await.is_err() {
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }
}
