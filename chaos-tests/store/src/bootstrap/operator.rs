//! The operator of a bootstrap simulation. It writes a value, replaces members, wipes most of them, checks
//! what they serve, and recovers the store from the survivors.

mod twin;

use super::at_present;
use super::machines::{Machines, Order};
use crate::outcome::Violation;
use kvstore_server::InitialState;
use parking_lot::Mutex;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::{MemberAddRequest, MemberListRequest, PutRequest, RangeRequest};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Random};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

/// How long a member may take to respond.
const CALL: Duration = Duration::from_millis(1_000);
/// A condition that isn't met within this time is a violation.
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);
const PRECIOUS: &str = "precious";
/// Members are watched for this long after the loss: several times as long as bootstrapping a store takes.
const WATCH: Duration = Duration::from_secs(20);

/// The log of what happened. Cheap to clone.
#[derive(Clone, Default)]
pub struct EventLog(Arc<Mutex<Vec<String>>>);

impl EventLog {
    pub fn push(&self, line: String) {
        self.0.lock().push(line);
    }

    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

pub struct Operator {
    channels: BTreeMap<&'static str, Channel>,
    random: Random,
    names: &'static [&'static str],
    machines: Machines,
    story: EventLog,
}

impl Operator {
    /// Must be called inside the simulation.
    pub fn new(
        env: Env,
        random: Random,
        names: &'static [&'static str],
        machines: &Machines,
        story: &EventLog,
    ) -> Self {
        let connect = |name| trireme_grpc::grpc_channel(&env, &format!("{name}:2379"), None);
        Self {
            channels: names.iter().map(|name| (*name, connect(name))).collect(),
            random,
            names,
            machines: machines.clone(),
            story: story.clone(),
        }
    }

    /// Runs the whole sequence.
    ///
    /// # Errors
    /// The first broken promise.
    pub async fn run(self) -> Result<(), Violation> {
        if self.machines.is_restored {
            self.note("all members were restored from a backup");
        }
        let mut last = "0".to_owned();
        self.start_unevenly().await;
        self.write(&last).await?;
        if self.chance(60) {
            self.outlast_a_twin(&last).await?;
        }
        // Members either keep their original flags, or are configured to join after their first start.
        if self.chance(50) {
            self.note("from now on, members are configured to join");
            for name in self.names {
                self.machines.set_state(name, InitialState::Join);
            }
        }
        for round in 1..=self.random.below(0..3) {
            let name = self.any_of(self.names);
            self.order(Order::Wipe(name));
            self.pause(0..2_000).await;
            self.order(Order::Start(name));
            last = round.to_string();
            self.write(&last).await?;
        }
        let survivors = self.lose_most().await;
        self.watch(&survivors).await?;
        self.recover(survivors[0], &last).await
    }

    fn note(&self, what: &str) {
        self.story.push(at_present(what));
    }

    fn order(&self, order: Order) {
        self.note(&format!("{order:?}"));
        self.machines.order(order);
    }

    fn chance(&self, percent: u64) -> bool {
        self.random.below(0..100) < percent
    }

    fn any_of(&self, names: &[&'static str]) -> &'static str {
        names[usize::try_from(self.random.below(0..names.len() as u64)).unwrap_or(0)]
    }

    async fn pause(&self, millis: Range<u64>) {
        sleep(Duration::from_millis(self.random.below(millis))).await;
    }

    fn kv(&self, name: &str) -> KvClient<Channel> {
        KvClient::new(self.channels[name].clone())
    }

    async fn put(&self, name: &str, key: &str, value: &str) -> Result<(), Status> {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..PutRequest::default()
        };
        let put = timeout(CALL, self.kv(name).put(request)).await;
        put.map_err(|_| Status::deadline_exceeded("no answer"))?
            .map(|_| ())
    }

    /// The value that a member returns for the key; `None` if it doesn't respond.
    async fn read_value(&self, name: &str, serializable: bool) -> Option<String> {
        let request = RangeRequest {
            key: PRECIOUS.into(),
            serializable,
            ..RangeRequest::default()
        };
        let answer = timeout(CALL, self.kv(name).range(request)).await.ok()?.ok()?;
        let value = answer.into_inner().kvs.pop().map(|kv| kv.value.to_vec());
        Some(String::from_utf8_lossy(&value.unwrap_or_default()).into_owned())
    }

    /// Writes the value, and waits until every member has it and is listed.
    async fn write(&self, value: &str) -> Result<(), Violation> {
        let deadline = Instant::now() + TIMEOUT;
        while self.put(self.any_of(self.names), PRECIOUS, value).await.is_err() {
            Self::in_time(deadline, "a store with a quorum accepts writes")?;
            sleep(RETRY).await;
        }
        self.all_have(value).await?;
        while !self.are_published().await {
            Self::in_time(deadline, "every member publishes its addresses")?;
            sleep(RETRY).await;
        }
        self.note(&format!("every member has {value:?}"));
        self.pause(300..1_500).await;
        Ok(())
    }

    async fn are_published(&self) -> bool {
        let mut client = ClusterClient::new(self.channels[self.any_of(self.names)].clone());
        let list = client.member_list(MemberListRequest { linearizable: true });
        let Ok(Ok(list)) = timeout(CALL, list).await else {
            return false;
        };
        let members = list.into_inner().members;
        members.len() == self.names.len() && members.iter().all(|member| !member.name.is_empty())
    }

    async fn all_have(&self, value: &str) -> Result<(), Violation> {
        let deadline = Instant::now() + TIMEOUT;
        for name in self.names {
            while self.read_value(name, false).await.as_deref() != Some(value) {
                Self::in_time(deadline, &format!("{name} has the written value"))?;
                sleep(RETRY).await;
            }
        }
        Ok(())
    }

    fn in_time(deadline: Instant, promise: &str) -> Result<(), Violation> {
        if Instant::now() < deadline {
            return Ok(());
        }
        Err(Violation::liveness(promise, at_present("it still isn't")))
    }

    /// Members start at different times, and some crash while they agree on the store's id.
    async fn start_unevenly(&self) {
        let late = self.any_of(self.names);
        self.order(Order::Idle(late));
        // Restored members found the store at once, and empty ones wait five seconds for the last one.
        self.pause(if self.machines.is_restored {
            0..150
        } else {
            4_900..5_400
        })
        .await;
        self.order(Order::Start(late));
        for _ in 0..self.random.below(0..4) {
            self.pause(0..100).await;
            self.order(Order::Start(self.any_of(self.names)));
        }
    }

    /// Divides the members into a majority and the rest, which has at least one member.
    fn divide(&self) -> (Vec<&'static str>, Vec<&'static str>) {
        let mut most = self.names.to_vec();
        let mut rest = Vec::new();
        for _ in 0..self.random.below(1..(self.names.len() as u64 - 1) / 2 + 1) {
            let at = usize::try_from(self.random.below(0..most.len() as u64)).unwrap_or(0);
            rest.push(most.remove(at));
        }
        (most, rest)
    }

    /// Most members lose their disks and are started again, at any time and in any order.
    /// The rest is too few for a quorum, and may be hard to reach for a while. Returns the survivors.
    async fn lose_most(&self) -> Vec<&'static str> {
        let (lost, survivors) = self.divide();
        for &name in &lost {
            self.order(Order::Wipe(name));
        }
        for &name in &survivors {
            match self.random.below(0..4) {
                0 => self.order(Order::Cut(name)),
                1 => self.order(Order::Pause(name)),
                // Shorter than the time after which others consider the member gone.
                2 => {
                    self.order(Order::Crash(name));
                    let machines = self.machines.clone();
                    let after = self.random.below(10..3_000);
                    tokio::spawn(async move {
                        sleep(Duration::from_millis(after)).await;
                        machines.order(Order::Start(name));
                    });
                }
                _ => {}
            }
        }
        for name in lost {
            self.pause(0..1_500).await;
            self.order(Order::Start(name));
        }
        survivors
    }

    /// Checks that no member serves an empty store and that none accepts a write.
    async fn watch(&self, survivors: &[&str]) -> Result<(), Violation> {
        let until = Instant::now() + WATCH;
        let mended = Instant::now() + WATCH / 2;
        let mut is_mended = false;
        while Instant::now() < until {
            if !is_mended && Instant::now() >= mended {
                is_mended = true;
                for name in self.names {
                    self.machines.order(Order::Mend(name));
                }
                self.note("all members reach each other again");
            }
            for name in self.names {
                // A member that has crashed may not have applied its whole log yet.
                let serializable = !survivors.contains(name) && self.chance(50);
                if self
                    .read_value(name, serializable)
                    .await
                    .is_some_and(|value| value.is_empty())
                {
                    return Err(Violation::safety(
                        "no store is founded while members with data exist",
                        at_present(&format!("{name} serves an empty store")),
                    ));
                }
                if self.put(name, "new", "x").await.is_ok() {
                    return Err(Violation::safety(
                        "no store is founded while members with data exist",
                        at_present(&format!(
                            "{name} accepted a write without a quorum of members with data"
                        )),
                    ));
                }
            }
            sleep(RETRY).await;
        }
        Ok(())
    }

    /// One survivor becomes the store, and the others join it one after the other.
    async fn recover(&self, survivor: &'static str, last: &str) -> Result<(), Violation> {
        self.machines.force_new_cluster(survivor, true);
        self.order(Order::Start(survivor));
        let deadline = Instant::now() + TIMEOUT;
        let found = loop {
            if let Some(found) = self.read_value(survivor, false).await {
                break found;
            }
            Self::in_time(
                deadline,
                "a survivor started with `--force-new-cluster` serves alone",
            )?;
            sleep(RETRY).await;
        };
        if found != last {
            return Err(Violation::safety(
                "the survivors have all data",
                at_present(&format!("{survivor} has {found:?} instead of {last:?}")),
            ));
        }
        while self.put(survivor, PRECIOUS, "at last").await.is_err() {
            Self::in_time(deadline, "a store of one member accepts writes")?;
            sleep(RETRY).await;
        }
        self.machines.force_new_cluster(survivor, false);
        for name in self.names.iter().filter(|name| **name != survivor) {
            self.order(Order::Wipe(name));
            let deadline = Instant::now() + TIMEOUT;
            while let Err(status) = self.add(survivor, name).await {
                Self::in_time(deadline, &format!("{name} can be added: {status}"))?;
                sleep(RETRY).await;
            }
            self.machines.set_state(name, InitialState::Join);
            self.order(Order::Start(name));
            let deadline = Instant::now() + TIMEOUT;
            while self.read_value(name, false).await.as_deref() != Some("at last") {
                Self::in_time(deadline, &format!("{name} joins the recovered store"))?;
                sleep(RETRY).await;
            }
        }
        self.all_have("at last").await
    }

    async fn add(&self, survivor: &str, name: &str) -> Result<(), Status> {
        let channel = self.channels[survivor].clone();
        let mut client = ClusterClient::new(channel);
        let url = format!("http://{name}:2380");
        let list = client.member_list(MemberListRequest { linearizable: true });
        let list = timeout(CALL, list)
            .await
            .map_err(|_| Status::deadline_exceeded("no list"))?;
        let is_there = list?
            .into_inner()
            .members
            .iter()
            .any(|member| member.peer_ur_ls == [url.clone()]);
        if is_there {
            return Ok(());
        }
        let request = MemberAddRequest {
            peer_ur_ls: vec![url],
            is_learner: false,
        };
        let added = timeout(CALL, client.member_add(request)).await;
        added
            .map_err(|_| Status::deadline_exceeded("no answer"))?
            .map(|_| ())
    }
}
