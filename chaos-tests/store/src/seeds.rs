//! The sources of randomness in a world.

use crate::monotonic_clocks::MonotonicClocks;
use crate::network_model::NetworkModel;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use support::sim::{SimClock, Skew, Trace, sim_env};
use support::{Env, InjectedBug, Random};

/// Gives every boot of every host its own randomness, determined by the world's seed.
pub struct Seeds {
    pub random: Random,
    pub trace: Trace,
    pub(crate) clocks: MonotonicClocks,
    injected_bug: InjectedBug,
}

impl Seeds {
    /// For a world with this seed, and with this known bug in its hosts.
    pub fn new(seed: u64, injected_bug: Option<&'static str>) -> Self {
        Self {
            random: Random::seeded(seed),
            trace: Trace::default(),
            clocks: MonotonicClocks::default(),
            injected_bug: injected_bug.map_or(InjectedBug::NONE, InjectedBug::with),
        }
    }

    /// For something that boots once and has no bug.
    pub fn env(&self) -> Env {
        sim_env(self.random.u64(), &self.trace)
    }

    /// For a client on `host`.
    pub fn env_in(&self, network_model: &NetworkModel, host: &'static str) -> Env {
        place(self.env(), network_model, host)
    }

    /// Like [`Seeds::boots`], for a host in a simulated network.
    pub fn boots_in(
        &self,
        network_model: &NetworkModel,
        host: &'static str,
        skew: &Skew,
    ) -> impl Fn() -> Env + 'static {
        let boot = self.boots(skew);
        let network_model = network_model.clone();
        let clocks = self.clocks.clone();
        move || {
            clocks.boot(host);
            place(boot(), &network_model, host)
        }
    }

    /// Environments of a host with this clock, a new one for each boot.
    pub fn boots(&self, skew: &Skew) -> impl Fn() -> Env + 'static {
        let clock = SimClock::new(skew);
        let seed = self.random.u64();
        let trace = self.trace.clone();
        let boots = AtomicU64::new(0);
        let injected_bug = self.injected_bug;
        move || Env {
            injected_bug,
            clock: Arc::new(clock.clone()),
            ..sim_env(seed.wrapping_add(boots.fetch_add(1, Ordering::Relaxed)), &trace)
        }
    }
}

fn place(env: Env, network_model: &NetworkModel, host: &'static str) -> Env {
    Env {
        net: network_model.network_of(host, env.net),
        ..env
    }
}
