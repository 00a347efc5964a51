//! Sequences of an operator's actions, which a seed draws. After each step, a real cluster must equal a model.
//!
//! `TRIREME_SEEDS=7..9` or `TRIREME_SEEDS=7,12` runs other seeds, and `TRIREME_BINARY` names another program.

mod actions;
mod api;
mod checks;
mod cluster;
mod credentials;
mod draw;
mod model;
mod rehearsal;
mod tenants;

use cluster::Cluster;
use draw::{CI_SEEDS, Sequence};
use model::Model;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

/// A sequence mostly waits for restarts.
const SEQUENCES_PER_CORE: usize = 3;

#[test]
fn no_action_of_an_operator_harms_the_cluster() {
    run_all(CI_SEEDS);
}

mod long {
    #[test]
    fn no_action_harms_the_cluster_in_many_sequences() {
        super::run_all(super::draw::SEEDS);
    }
}

fn run_all(default: impl IntoIterator<Item = u64>) {
    let seeds = chosen_seeds().unwrap_or_else(|| default.into_iter().collect::<Vec<_>>());
    assert!(!seeds.is_empty(), "TRIREME_SEEDS has no seed");
    let next = AtomicUsize::new(0);
    let work = || {
        let own = std::iter::from_fn(|| seeds.get(next.fetch_add(1, Ordering::Relaxed)));
        own.filter_map(|seed| failure_of(*seed)).collect::<Vec<_>>()
    };
    let jobs = thread::available_parallelism().expect("processors").get() * SEQUENCES_PER_CORE;
    let failures = thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("no panic"))
            .collect::<Vec<_>>()
    });
    println!(
        "{} of {} sequences passed",
        seeds.len() - failures.len(),
        seeds.len()
    );
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

fn chosen_seeds() -> Option<Vec<u64>> {
    let text = std::env::var("TRIREME_SEEDS").ok()?;
    let number = |text: &str| text.parse::<u64>().expect("TRIREME_SEEDS is like 7..9 or 7,12");
    Some(match text.split_once("..") {
        Some((from, to)) => (number(from)..number(to)).collect(),
        None => text.split(',').map(number).collect(),
    })
}

/// Runs a sequence on a thread of its own. If it fails, returns a report.
fn failure_of(seed: u64) -> Option<String> {
    let sequence = Sequence::draw(seed);
    let mut model = Model::new(sequence.setup);
    let outcome = thread::scope(|scope| {
        let thread = thread::Builder::new().name(format!("seed {seed}"));
        let running = thread.spawn_scoped(scope, || run(seed, &sequence, &mut model));
        running.expect("a thread").join()
    });
    let panic = outcome.err()?;
    let reason = panic.downcast_ref::<String>().map_or("see above", String::as_str);
    Some(format!(
        "TRIREME_SEEDS={seed} fails at step {}: {reason}\n{sequence}",
        model.step
    ))
}

fn run(seed: u64, sequence: &Sequence, model: &mut Model) {
    let mut cluster = Cluster::found(model);
    actions::populate(&mut cluster, model);
    checks::all(&cluster, model);
    for action in &sequence.actions {
        let began = Instant::now();
        let before = model.clone();
        model.apply(*action);
        actions::perform(&mut cluster, *action, &before, model);
        checks::all(&cluster, model);
        crate::founding::tell(&format!("seed {seed}, step {}, {action:?}", model.step), began);
    }
}
