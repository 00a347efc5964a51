//! CronJobs: each scheduled start happens once, even if the leader changes.

use super::scene::{Scene, require, text};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use test_api::{Faults, World, seeds};
use tokio::time::sleep;

const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// Jobs end after a while.
async fn workers(world: World) {
    loop {
        sleep(Duration::from_millis(world.random.below(50..20_000))).await;
        for job in world.api.list("jobs") {
            let name = text(&job["metadata"]["name"]);
            if job["status"]["conditions"].is_null() && world.chance(2) {
                let now = world.env().clock.now().to_string();
                let conditions = json!([{"type": "Complete", "status": "True"}]);
                let status = json!({"startTime": now, "completionTime": now, "conditions": conditions});
                world
                    .api
                    .change("jobs", "default", name, json!({"status": status}));
            }
        }
    }
}

/// Quiet enough that no leader is missing for a whole minute.
fn faults(random: &support::Random) -> Faults {
    Faults {
        cuts: 0,
        ..Faults::drawn(random)
    }
}

#[test]
fn each_minute_has_one_start_even_if_the_leader_changes() {
    // Run a tenth of the seeds, because each one simulates several minutes.
    for seed in seeds().step_by(10) {
        World::run(seed, &[], None, |world| async move {
            let starts: Arc<Mutex<BTreeMap<i64, usize>>> = Arc::default();
            let seen = Arc::clone(&starts);
            world.api.add_invariant(move |write| {
                let made = write
                    .new
                    .filter(|_| write.old.is_none() && write.key.plural == "jobs");
                let Some(job) = made else {
                    return Ok(());
                };
                let time = text(&job["metadata"]["annotations"][SCHEDULED]).parse::<Timestamp>();
                let minute = time.map_err(|error| error.to_string())?.as_second() / 60;
                let mut starts = seen.lock();
                let count = starts.entry(minute).or_default();
                *count += 1;
                require(*count == 1, || format!("{} starts twice", write.key.name))
            });
            world.api.create(
                "cronjobs",
                json!({"metadata": {"name": "tick", "namespace": "default"}, "spec": {"schedule": "* * * * *",
                    "concurrencyPolicy": "Allow", "successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 1,
                    "jobTemplate": {"spec": {"template": {"spec": {"containers": []}}}}}}),
            );
            let mut scene = Scene::start_with(&world, &["cronjob-controller"], faults);
            scene.also(workers(world.clone()));
            sleep(Duration::from_secs(600)).await;
            let now = world.env().clock.now();
            scene
                .heals(move |api| {
                    let cron = api.get("cronjobs", "default", "tick").ok_or("gone")?;
                    let last = text(&cron["status"]["lastScheduleTime"]).parse::<Timestamp>();
                    require(last.is_ok_and(|last| last > now), || {
                        format!("{}", cron["status"])
                    })
                })
                .await;
            let starts = starts.lock();
            let first = starts.keys().next();
            let last = starts.keys().last();
            let span = last.zip(first).map_or(0, |(last, first)| last - first + 1);
            let count = i64::try_from(starts.len()).unwrap_or(0);
            assert!(count >= 10 && count == span, "seed {seed}: {starts:?}");
        });
    }
}
