//! The sources of randomness in a world.

use crate::terrain::Terrain;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use support::sim::{SimClock, Skew, Trace, sim_env};
use support::{Env, Random, Sabotage};

/// Gives every boot of every host its own randomness, determined by the world's seed.
pub struct Seeds {
    pub random: Random,
    pub trace: Trace,
    sabotage: Sabotage,
}

impl Seeds {
    /// For a world with this seed, and with this known bug in its hosts.
    pub fn new(seed: u64, sabotage: Option<&'static str>) -> Self {
        Self {
            random: Random::seeded(seed),
            trace: Trace::default(),
            sabotage: sabotage.map_or(Sabotage::NONE, Sabotage::with),
        }
    }

    /// For something that boots once and has no bug.
    pub fn env(&self) -> Env {
        sim_env(self.random.u64(), &self.trace)
    }

    /// For a client on `host`.
    pub fn env_in(&self, terrain: &Terrain, host: &'static str) -> Env {
        place(self.env(), terrain, host)
    }

    /// Like [`Seeds::boots`], for a host in a simulated network.
    pub fn boots_in(&self, terrain: &Terrain, host: &'static str, skew: &Skew) -> impl Fn() -> Env + 'static {
        let (boot, terrain) = (self.boots(skew), terrain.clone());
        move || place(boot(), &terrain, host)
    }

    /// Environments of a host with this clock, a new one for each boot.
    pub fn boots(&self, skew: &Skew) -> impl Fn() -> Env + 'static {
        let clock = SimClock::of(skew);
        let (seed, trace, boots) = (self.random.u64(), self.trace.clone(), AtomicU64::new(0));
        let sabotage = self.sabotage;
        move || Env {
            sabotage,
            clock: Arc::new(clock.clone()),
            ..sim_env(seed.wrapping_add(boots.fetch_add(1, Ordering::Relaxed)), &trace)
        }
    }
}

fn place(env: Env, terrain: &Terrain, host: &'static str) -> Env {
    Env {
        net: terrain.network_of(host, env.net),
        ..env
    }
}
