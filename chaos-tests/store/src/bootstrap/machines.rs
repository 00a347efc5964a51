//! The machines of a bootstrap simulation: their configuration for the next start, and the faults
//! that hit them.

use crate::history::now;
use crate::members::{Exit, Exits};
use kvstore_server::{ClusterPeer, DataDir, InitialState, Member, MemberConfig, bootstrap_restored_cluster};
use kvstore_storage::{Engine, MemoryDisk};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Random};
use tokio_util::sync::CancellationToken;
use turmoil::Sim;

/// Duration of a sync.
const SYNC: Duration = Duration::from_millis(1);

/// An action on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Power failure.
    Crash(&'static str),
    /// Power failure with the loss of everything on the disk.
    Wipe(&'static str),
    Start(&'static str),
    /// Power failure, after which the machine runs without its member, and so refuses connections.
    Idle(&'static str),
    /// Power failure, after which the disk isn't mounted, so the data directory is empty.
    Unmount(&'static str),
    /// Power failure, after which the disk is mounted again.
    Mount(&'static str),
    /// The backup is restored into the empty data directory.
    Restore(&'static str),
    /// The machine and all others can't reach each other.
    Cut(&'static str),
    /// All messages to and from the machine are delayed, as if its process were stopped.
    Pause(&'static str),
    /// Ends a partition or a pause.
    Mend(&'static str),
}

struct MachineState {
    disk: MemoryDisk,
    unmounted: Option<MemoryDisk>,
    state: InitialState,
    force_new_cluster: bool,
    is_idle: bool,
}

struct State {
    machines: BTreeMap<&'static str, MachineState>,
    orders: Vec<Order>,
}

/// The machines of a simulation. Cheap to clone.
#[derive(Clone)]
pub struct Machines {
    names: &'static [&'static str],
    state: Arc<Mutex<State>>,
    pub is_restored: bool,
    /// The cluster token with which backups are restored.
    token: &'static str,
}

impl Machines {
    /// Half of the stores are restored from a backup, half of these with another token than the one that they
    /// are started with.
    pub fn new(names: &'static [&'static str], random: &Random) -> Self {
        let is_restored = random.below(0..2) == 0;
        let token = ["trireme", "another"][usize::from(random.below(0..2) == 0)];
        let seat = |name: &&'static str| {
            let seat = MachineState {
                disk: MemoryDisk::new(),
                unmounted: None,
                state: InitialState::New,
                force_new_cluster: false,
                is_idle: false,
            };
            if is_restored {
                restore(&seat.disk, token, names, name);
            }
            (*name, seat)
        };
        let state = State {
            machines: names.iter().map(seat).collect(),
            orders: Vec::new(),
        };
        Self {
            names,
            state: Arc::new(Mutex::new(state)),
            is_restored,
            token,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Sets a member's initial state. It takes effect at the next start.
    pub fn set_state(&self, name: &str, state: InitialState) {
        if let Some(seat) = self.lock().machines.get_mut(name) {
            seat.state = state;
        }
    }

    /// Sets `--force-new-cluster` for a member. It takes effect at the next start.
    pub fn force_new_cluster(&self, name: &str, force: bool) {
        if let Some(seat) = self.lock().machines.get_mut(name) {
            seat.force_new_cluster = force;
        }
    }

    pub fn is_idle(&self, name: &str) -> bool {
        self.lock().machines[name].is_idle
    }

    pub fn order(&self, order: Order) {
        self.lock().orders.push(order);
    }

    pub fn config(&self, name: &'static str) -> MemberConfig {
        let state = self.lock();
        let seat = &state.machines[name];
        MemberConfig {
            peer_listen: Some(format!("{name}:2380")),
            initial_cluster: initial(self.names),
            initial_state: seat.state,
            force_new_cluster: seat.force_new_cluster,
            ..MemberConfig::single(
                name,
                DataDir::Simulated(seat.disk.clone(), SYNC),
                &format!("{name}:2379"),
            )
        }
    }

    /// Carries out all orders since the last step.
    pub fn follow_orders(&self, sim: &mut Sim<'_>, random: &Random) {
        let orders = std::mem::take(&mut self.lock().orders);
        for order in orders {
            match order {
                Order::Crash(name) => self.crash(sim, name, random),
                Order::Wipe(name) => {
                    self.crash(sim, name, random);
                    self.lock().machines[name].disk.wipe();
                }
                Order::Start(name) | Order::Idle(name) => {
                    self.switch_off(sim, name, random, |seat| {
                        seat.is_idle = order == Order::Idle(name)
                    });
                    sim.bounce(name);
                }
                Order::Unmount(name) => self.switch_off(sim, name, random, |seat| {
                    seat.unmounted = Some(std::mem::replace(&mut seat.disk, MemoryDisk::new()));
                }),
                Order::Mount(name) => self.switch_off(sim, name, random, |seat| {
                    seat.disk = seat.unmounted.take().expect("the disk was unmounted");
                }),
                Order::Restore(name) => self.switch_off(sim, name, random, |seat| {
                    restore(&seat.disk, self.token, self.names, name);
                }),
                Order::Cut(name) => self.each_other(name, |other| sim.partition(name, other)),
                Order::Pause(name) => self.each_other(name, |other| sim.hold(name, other)),
                Order::Mend(name) => self.each_other(name, |other| {
                    sim.release(name, other);
                    sim.repair(name, other);
                }),
            }
        }
    }

    /// Cuts a machine's power, and changes it while it is off.
    fn switch_off(
        &self,
        sim: &mut Sim<'_>,
        name: &str,
        random: &Random,
        change: impl FnOnce(&mut MachineState),
    ) {
        self.crash(sim, name, random);
        if let Some(seat) = self.lock().machines.get_mut(name) {
            change(seat);
        }
    }

    fn each_other(&self, name: &str, mut act: impl FnMut(&'static str)) {
        for other in self.names.iter().filter(|other| **other != name) {
            act(other);
        }
    }

    fn crash(&self, sim: &mut Sim<'_>, name: &str, random: &Random) {
        if sim.is_host_running(name) {
            sim.crash(name);
            let disk = self.lock().machines[name].disk.clone();
            let unsynced = u64::try_from(disk.unsynced()).unwrap_or(0);
            disk.survive(usize::try_from(random.below(0..unsynced + 1)).unwrap_or(0));
        }
    }
}

fn restore(disk: &MemoryDisk, token: &str, names: &[&str], name: &str) {
    let engine: Arc<dyn Engine> = Arc::new(disk.open(Duration::ZERO));
    bootstrap_restored_cluster(&engine, token, &initial(names), name)
        .and_then(|_| Ok(engine.sync()?))
        .expect("a working simulated disk");
}

fn initial(names: &[&str]) -> Vec<ClusterPeer> {
    let peers = names
        .iter()
        .map(|name| ClusterPeer::new(*name, format!("http://{name}:2380")));
    peers.collect()
}

/// Runs one boot of a member. Never fails: a member that stops is recorded in `exits`.
pub async fn live(name: &'static str, config: MemberConfig, env: Env, exits: Exits) {
    let outcome = match Member::new(config, env) {
        Ok(member) => member.run(CancellationToken::new()).await,
        Err(error) => Err(error),
    };
    let why = match outcome {
        Ok(()) => Exit::Own(format!("at {:?} without being asked", now())),
        Err(error) => Exit::from_error(error.into()),
    };
    exits.push(name, why);
}
