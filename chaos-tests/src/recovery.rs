//! Worlds in which a cluster loses its whole store and is recovered from one disk, while its nodes keep
//! running. The other servers return later, with their data.
//!
//! A recovery discards a part of the history on purpose, so the checks of other worlds don't apply.
//! See `operator` for the sequence and its promises.

mod operator;

use crate::identities::Directory;
use crate::options::{Options, Recovery};
use crate::world::populate;
use chaos_store::{Exits, NetworkModel, Seeds, Story, Summary, Violation, patience, simulation, step};
use operator::{Operator, PowerAction, Site};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use support::Random;
use support::sim::Skew;

/// The time limit of a run, longer than all steps of the operator together. A run that exceeds it has hung.
const LIMIT: Duration = Duration::from_secs(1_800);
const OPERATOR: &str = "operator";

/// Runs one world to its end. A process can run only one; see `support::sim`.
pub(crate) fn run(options: &Options, recovery: Recovery) -> Summary {
    let seeds = Seeds::new(options.seed, options.trouble.injected_bug);
    let machines = options.topology.machines(options.nodes);
    let names: Vec<&'static str> = machines.iter().map(|machine| machine.name).collect();
    let network_model = NetworkModel::new(options.seed, options.trouble.environment, &names, &[]);
    let mut sim = simulation(options.seed, patience(LIMIT, 1_000), Duration::from_millis(2));
    let directory = Arc::new(Directory::new(&machines));
    let exits = Exits::default();
    let hardware = populate(
        &mut sim,
        &seeds,
        &network_model,
        &machines,
        &directory,
        &exits,
        options.has_budgets,
    );
    let site = Rc::new(Site::new(hardware, directory, exits));
    // The operator runs the recovery code, so its environment has the injected bug too.
    let env = seeds.boots(&Skew::default())();
    let operator = Operator::new(env, Random::seeded(options.seed), Rc::clone(&site));
    let (sender, mut outcome) = tokio::sync::oneshot::channel();
    sim.client(OPERATOR, async move {
        // The receiver lives longer than the simulation.
        let _ = sender.send(operator.run(recovery).await);
        Ok(())
    });
    network_model.lay_out(&sim);
    let violation: Option<Violation> = loop {
        match step(&mut sim) {
            Ok(true) => break outcome.try_recv().expect("the operator has ended").err(),
            Ok(false) => {}
            Err(violation) => break Some(violation),
        }
        for action in site.take_power_actions() {
            match action {
                PowerAction::SwitchOff(name) => sim.crash(name),
                PowerAction::SwitchOn(name) => sim.bounce(name),
            }
        }
    };
    let story = Story {
        seed: options.seed,
        setting: format!("{} with a {recovery}", options.topology),
        lines: site.story(),
        simulated: sim.elapsed(),
        trace: seeds.trace.summary(),
    };
    story.summary(violation)
}
