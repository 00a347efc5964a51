use super::{Backend, Identity, LEASE_DURATION, Purpose, Record, Refusal, Turn};
use crate::upgrade::host::{HostTurn, Hosted, Work};
use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{Value, json};
use support::Env;
use tokio::time::{Instant, advance, sleep, timeout};
use trireme_config::store_error::StoreError;

const UPGRADE: Purpose = Purpose::Upgrade("digest");
const ROTATION: Purpose = Purpose::Rotation("10.0.0.1");
const PURPOSES: [Purpose; 5] = [
    UPGRADE,
    ROTATION,
    Purpose::Settings,
    Purpose::Restart,
    Purpose::StoreMove,
];

struct Cluster {
    env: Env,
    start: Instant,
    /// All versions of the record.
    records: Mutex<Vec<Value>>,
    rotation: Mutex<Option<i64>>,
    is_full: Mutex<bool>,
}

#[async_trait]
impl Backend for &Cluster {
    async fn read(&self) -> anyhow::Result<Option<(Record, String)>> {
        let version = self.records.lock().len().to_string();
        Ok(Some((serde_json::from_value(self.record())?, version)))
    }

    async fn replace(&self, version: &str, record: &Record) -> anyhow::Result<bool> {
        if *self.is_full.lock() {
            anyhow::bail!(StoreError::NoSpace {
                endpoint: String::new(),
                message: String::new(),
            });
        }
        let mut records = self.records.lock();
        let is_current = version == records.len().to_string();
        records.extend(is_current.then(|| json!(record)));
        Ok(is_current)
    }

    async fn rotation(&self) -> anyhow::Result<Option<i64>> {
        Ok(*self.rotation.lock())
    }
}

impl Hosted for &Cluster {
    fn turn_for(&self, purpose: Purpose<'static>) -> Turn<'_> {
        self.turn("the host", purpose)
    }

    fn can_spare<'a>(&'a self, address: &'a str) -> Work<'a> {
        Box::pin(async move {
            anyhow::ensure!(address != "needed", "no quorum without it");
            if address == "overtaken" {
                self.acquire("b", Purpose::Settings).await?;
                *self.is_full.lock() = true;
            }
            anyhow::Ok(())
        })
    }
}

impl Cluster {
    fn host(&self) -> HostTurn<'_> {
        HostTurn {
            cluster: Box::new(self),
            purpose: Purpose::Upgrade(""),
        }
    }

    /// Whether the host may restart this machine before any turn expires.
    async fn lets_host_restart(&self, address: &str) -> bool {
        let host = self.host();
        let acquired = timeout(LEASE_DURATION / 2, host.acquire(address)).await;
        matches!(acquired, Ok(Ok(())))
    }

    fn new() -> Self {
        Self {
            env: Env::production(),
            start: Instant::now(),
            records: Mutex::default(),
            rotation: Mutex::default(),
            is_full: Mutex::default(),
        }
    }

    fn record(&self) -> Value {
        self.records.lock().last().cloned().unwrap_or(json!({}))
    }

    fn turn(&self, name: &str, purpose: Purpose<'static>) -> Turn<'_> {
        Turn {
            now: Box::new(|| 100 + self.start.elapsed().as_secs().cast_signed()),
            ..Turn::new(&self.env, Box::new(self), name, purpose)
        }
    }

    async fn acquire(&self, name: &str, purpose: Purpose<'static>) -> Result<Turn<'_>, Refusal> {
        let mut turn = self.turn(name, purpose);
        acquire(&mut turn).await.map(|()| turn)
    }
}

async fn acquire(turn: &mut Turn<'_>) -> Result<(), Refusal> {
    let acquired = turn.acquire(async { Ok(()) }).await;
    acquired.map_err(|error| error.downcast().unwrap())
}

#[tokio::test(start_paused = true)]
async fn each_purpose_excludes_all_others() {
    let cluster = Cluster::new();
    for (index, purpose) in PURPOSES.into_iter().enumerate() {
        let holder = cluster.acquire("a", purpose).await.unwrap();
        let mut others = Vec::from(PURPOSES.map(|other| ("a", other)));
        others.remove(index);
        others.extend([("b", UPGRADE), ("a", Purpose::Rotation("10.0.0.2"))]);
        for (name, other) in others {
            cluster.turn(name, other).release().await.unwrap();
            assert!(
                cluster.acquire(name, other).await.is_err(),
                "{purpose:?} {other:?}"
            );
        }
        holder.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_rotation_waits_for_a_running_upgrade_and_further_upgrades_wait_for_it() {
    let cluster = Cluster::new();
    let mut upgrade = cluster.acquire("a", UPGRADE).await.unwrap();
    *cluster.rotation.lock() = Some(1);
    assert!(cluster.acquire("b", ROTATION).await.is_err());
    acquire(&mut upgrade).await.unwrap();
    upgrade.release().await.unwrap();
    let mut next = cluster.turn("c", UPGRADE);
    for revision in 1..4 {
        *cluster.rotation.lock() = Some(revision);
        assert_eq!(acquire(&mut next).await, Err(Refusal::Rotating));
        cluster.acquire("b", ROTATION).await.unwrap();
        assert!(cluster.turn("a", ROTATION).renew().await.unwrap());
        advance(LEASE_DURATION * 2).await;
    }
    acquire(&mut next).await.expect("the rotation has stalled");
}

#[tokio::test(start_paused = true)]
async fn a_slow_holder_keeps_the_turn_and_a_silent_one_loses_it() {
    let cluster = Cluster::new();
    let slow = cluster.acquire("a", UPGRADE).await.unwrap();
    slow.keep_alive(sleep(LEASE_DURATION * 3)).await;
    assert!(cluster.acquire("b", UPGRADE).await.is_err());
    advance(LEASE_DURATION * 2).await;
    let next = cluster.acquire("b", UPGRADE).await.unwrap();
    assert!(!slow.renew().await.unwrap() && slow.confirm().await.is_err());
    slow.release().await.unwrap();
    next.confirm().await.unwrap();
    next.release().await.unwrap();
    assert!(slow.confirm().await.is_err() && slow.reclaim().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_held_turn_lasts_as_long_as_its_work_even_if_that_fails() {
    let cluster = Cluster::new();
    let turn = cluster.acquire("a", Purpose::Restart).await.unwrap();
    let work = async {
        sleep(LEASE_DURATION * 2).await;
        cluster.acquire("b", Purpose::Settings).await.map(drop)
    };
    assert_eq!(
        turn.hold(work).await,
        Err(Refusal::Taken("a (restart)".to_owned()))
    );
    cluster.acquire("b", Purpose::Settings).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_failed_or_outdated_check_gives_no_turn() {
    let cluster = Cluster::new();
    let mut turn = cluster.turn("a", UPGRADE);
    assert!(turn.acquire(async { anyhow::bail!("no quorum") }).await.is_err());
    assert!(!turn.is_taken().await.unwrap());
    let overtaken = async { cluster.acquire("b", UPGRADE).await.unwrap().release().await };
    assert!(turn.acquire(overtaken).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_second_command_on_a_machine_waits_until_the_first_has_died() {
    let cluster = Cluster::new();
    let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
    let mut first = cluster.turn("a", UPGRADE);
    first.process = Identity::from_pid(child.id().cast_signed());
    acquire(&mut first).await.unwrap();
    cluster.turn("a", UPGRADE).release().await.unwrap();
    let has_waited = cluster.acquire("a", UPGRADE).await.is_err();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(has_waited && cluster.acquire("a", UPGRADE).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn turns_exclude_those_of_release_0_4_0_and_are_excluded_by_them() {
    for purpose in PURPOSES {
        let cluster = Cluster::new();
        cluster.acquire("a", purpose).await.unwrap();
        let record = cluster.record();
        assert!(record["over"] == false && record["until"] == 1000 && record["holder"].is_string());

        let released = r#"{"holder":"b (settings)","until":1000,"over":false,"failed":null,"proven":null}"#;
        cluster.records.lock().push(released.parse().unwrap());
        assert!(cluster.acquire("a", purpose).await.is_err());
        cluster.turn("b", Purpose::Settings).release().await.unwrap();
        *cluster.rotation.lock() = Some(1);
        let is_rotation = matches!(purpose, Purpose::Rotation(_));
        assert_eq!(cluster.acquire("a", purpose).await.is_ok(), is_rotation);
    }
}

#[tokio::test(start_paused = true)]
async fn the_host_and_the_servers_exclude_each_other() {
    let cluster = Cluster::new();
    assert!(!cluster.lets_host_restart("needed").await);
    let server = cluster.acquire("b", Purpose::Settings).await.unwrap();
    assert!(!cluster.lets_host_restart("a").await);
    server.release().await.unwrap();
    assert!(cluster.lets_host_restart("a").await);
    let restart = Box::pin(async {
        sleep(LEASE_DURATION * 2).await;
        let refusal = cluster.acquire("b", Purpose::Settings).await.err();
        assert_eq!(refusal, Some(Refusal::Taken("the host".to_owned())));
        anyhow::Ok(())
    });
    cluster.host().hold(restart).await.unwrap();
    cluster.acquire("b", Purpose::Settings).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_full_store_holds_up_the_host_only_if_the_turn_is_taken_or_the_machine_needed() {
    let cluster = Cluster::new();
    *cluster.is_full.lock() = true;
    assert!(cluster.lets_host_restart("a").await);
    assert!(!cluster.lets_host_restart("needed").await);
    *cluster.rotation.lock() = Some(1);
    assert!(!cluster.lets_host_restart("a").await);

    let filling = Cluster::new();
    assert!(!filling.lets_host_restart("overtaken").await);
    assert!(*filling.is_full.lock());
}
