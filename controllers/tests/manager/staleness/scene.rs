//! Two candidates and the rest of the cluster.

use controllers::{Config, ControllerManager};
use kubeclient::{ClientConfig, Credentials};
use serde_json::{Value, json};
use std::ops::Range;
use std::time::Duration;
use support::Random;
use test_api::{Api, Faults, Violation, World, keep_alive};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub struct Scene {
    pub world: World,
    healed: CancellationToken,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Scene {
    /// Two candidates that run these controllers.
    pub fn start(world: &World, controllers: &'static [&'static str]) -> Self {
        Self::start_with(world, controllers, Faults::drawn)
    }

    /// Like [`Scene::start`], with these faults for each start of a candidate.
    pub fn start_with(
        world: &World,
        controllers: &'static [&'static str],
        faults: fn(&Random) -> Faults,
    ) -> Self {
        let mut scene = Self {
            world: world.clone(),
            healed: CancellationToken::new(),
            tasks: Vec::new(),
        };
        for name in ["first", "second"] {
            let world = world.clone();
            let healed = scene.healed.clone();
            scene.also(keep_alive(world, name, faults, healed, move |client, env| {
                let config = config(name, controllers);
                ControllerManager::with_client(config, env, client).run(CancellationToken::new())
            }));
        }
        scene
    }

    /// Adds another client, which acts until the end of the story.
    pub fn also(&mut self, actor: impl Future<Output = ()> + Send + 'static) {
        self.tasks.push(AbortOnDropHandle::new(tokio::spawn(actor)));
    }

    /// Lets faults happen for a random time in this range.
    pub async fn run_with_faults(&self, milliseconds: Range<u64>) {
        sleep(Duration::from_millis(self.world.random.below(milliseconds))).await;
    }

    /// Ends the faults and waits until `done` succeeds.
    pub async fn heals(&self, done: impl FnMut(&Api) -> Result<(), Violation>) {
        self.healed.cancel();
        self.world.settles(done).await;
    }
}

fn config(identity: &str, controllers: &[&str]) -> Config {
    let nowhere = ClientConfig {
        servers: Vec::new(),
        ca_pem: None,
        credentials: Credentials::Anonymous,
        user_agent: String::new(),
    };
    let mut config = Config::new(nowhere, identity);
    config.controllers = controllers.iter().map(|&name| name.to_owned()).collect();
    config.cluster_cidr = Some("10.0.0.0/20".to_owned());
    config.cluster_dns = Some([10, 96, 0, 10].into());
    config.root_ca_pem = Some("PEM".to_owned());
    config
}

/// Simulates the scheduler and node agents: starts new pods, completes those of Jobs, and removes
/// deleted ones.
pub async fn agents(world: World) {
    loop {
        sleep(Duration::from_millis(world.random.below(20..400))).await;
        for pod in world.api.list("pods") {
            if world.chance(2) {
                attend(&world, &pod);
            }
        }
    }
}

fn attend(world: &World, pod: &Value) {
    let namespace = text(&pod["metadata"]["namespace"]);
    let name = text(&pod["metadata"]["name"]);
    let belongs_to_job = pod["metadata"]["ownerReferences"][0]["kind"] == "Job";
    if !pod["metadata"]["deletionTimestamp"].is_null() {
        if pod["metadata"]["deletionGracePeriodSeconds"] != 0 {
            world.api.confirm(namespace, name);
        }
    } else if pod["status"]["phase"] == "Pending" {
        let node = pod["spec"]["nodeName"].as_str().unwrap_or("n1");
        let mut running = running(world);
        running["spec"]["nodeName"] = json!(node);
        world.api.change("pods", namespace, name, running);
    } else if belongs_to_job && pod["status"]["phase"] == "Running" {
        world
            .api
            .change("pods", namespace, name, json!({"status": {"phase": "Succeeded"}}));
    }
}

/// The state of a pod that is running and ready, with its own address.
pub fn running(world: &World) -> Value {
    let now = world.env().clock.now().to_string();
    let address = format!(
        "10.9.{}.{}",
        world.random.below(0..250),
        world.random.below(0..250)
    );
    json!({"status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}],
        "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": now}]}})
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Succeeds if everything is as expected. Otherwise, returns what isn't.
pub fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(otherwise().into()) }
}
