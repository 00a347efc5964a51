//! Worlds that check when members may bootstrap a store. Members are restored, replaced and lost
//! until most of their disks are empty while others still have all data. Then nothing may serve
//! until an operator decides. If those with data aren't running, the others may found a twin of the store, which
//! must stay apart from it.
//!
//! One seed determines everything, as in the other worlds; see [`BootstrapWorld`].

mod machines;
mod operator;

use crate::history::now;
use crate::members::{Exits, NAMES};
use crate::outcome::Violation;
use crate::program::{Summary, World};
use crate::seeds::Seeds;
use crate::simulation::{simulation, step};
use crate::story::Story;
use machines::{Machines, live};
use operator::{EventLog, Operator};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use support::Random;
use support::sim::Skew;

/// The time limit of a simulation. One that takes longer has hung.
const LIMIT: Duration = Duration::from_secs(400);

/// The description of a world.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapWorld {
    pub seed: u64,
    /// Number of store members: 3 or 5.
    pub members: usize,
    pub injected_bug: Option<&'static str>,
}

impl fmt::Display for BootstrapWorld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let injected_bug = self.injected_bug.unwrap_or("none");
        write!(
            f,
            "seed {}: {} members, injected bug {injected_bug}",
            self.seed, self.members
        )
    }
}

impl World for BootstrapWorld {
    fn arguments(&self) -> String {
        let mut text = format!("--seed {} --members {}", self.seed, self.members);
        if let Some(injected_bug) = self.injected_bug {
            text += &format!(" --sabotage {injected_bug}");
        }
        text
    }

    fn smaller(&self) -> Vec<Self> {
        // With fewer members, the seed would determine something else: a different world, not a smaller one.
        Vec::new()
    }

    fn name(&self) -> String {
        format!("founding seed {} of {} members", self.seed, self.members)
    }

    fn file_name(&self) -> String {
        format!("founding-{}-seed-{}", self.members, self.seed)
    }

    fn run(self) -> Summary {
        run(&self)
    }
}

fn run(options: &BootstrapWorld) -> Summary {
    let seeds = Seeds::new(options.seed, options.injected_bug);
    // Use a separate generator, so that these decisions don't change the network's.
    let random = Random::seeded(options.seed ^ 0x51ed_270b_9f0e_4c33);
    let names = &NAMES[..options.members];
    let machines = Machines::new(names, &random);
    let mut sim = simulation(options.seed, LIMIT, Duration::from_millis(1));
    let exits = Exits::default();
    for name in names {
        let machines = machines.clone();
        let exits = exits.clone();
        let boot = seeds.boots(&Skew::default());
        sim.host(*name, move || {
            let is_idle = machines.is_idle(name);
            let living = live(name, machines.config(name), boot(), exits.clone());
            async move {
                if is_idle {
                    std::future::pending::<()>().await;
                }
                living.await;
                Ok(())
            }
        });
    }
    let story = EventLog::default();
    let outcome: Arc<Mutex<Option<Violation>>> = Arc::default();
    {
        let env = seeds.env();
        let random = random.fork();
        let machines = machines.clone();
        let story = story.clone();
        let outcome = Arc::clone(&outcome);
        sim.client("operator", async move {
            let result = Operator::new(env, random, names, &machines, &story).run().await;
            *outcome.lock() = result.err();
            Ok(())
        });
    }
    let mut hangs = None;
    loop {
        match step(&mut sim) {
            Ok(true) => break,
            Ok(false) => machines.follow_orders(&mut sim, &random),
            Err(violation) => {
                hangs = Some(violation);
                break;
            }
        }
        for (member, why) in exits.take() {
            story.push(format!("{member} stopped: {why:?}"));
        }
    }
    let violation = hangs.or_else(|| outcome.lock().take());
    let story = Story {
        seed: options.seed,
        setting: format!("of {} members", options.members),
        lines: story.take(),
        simulated: sim.elapsed(),
        trace: seeds.trace.summary(),
    };
    story.summary(violation)
}

/// A line of the log, with its time.
fn at_present(what: &str) -> String {
    format!("{:?} {what}", now())
}
