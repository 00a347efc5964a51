//! The command line of simulated worlds: runs a single world, many, one in two processes, smaller ones, or
//! ones with known bugs.
//!
//! Exits with 0 if every promise was kept, 1 after a safety violation, 2 after a liveness violation, 3 after
//! a crash and 4 for invalid arguments.

use crate::environment::Environment;
use crate::injected_bug::{self, Bug};
use crate::outcome::Violation;
use crate::recording::Recording;
use crate::runner;
use crate::trouble::{Trouble, parse_faults};
use clap::{Args, Parser};
use serde_json::Value;
use std::fmt::Display;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// The arguments that all these programs have.
#[derive(Debug, Clone, Args)]
pub struct Common {
    /// Determines everything: options, latencies, elections, faults
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run a world for each of these seeds, `A..B` (without B), each in its own process
    #[arg(long, value_parser = runner::parse_seeds, conflicts_with = "seed")]
    seeds: Option<Range<u64>>,
    /// Number of worlds that run at the same time
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Kinds of faults with their weights, such as `crash=2,pause=1`, or `none`
    #[arg(long)]
    faults: Option<String>,
    /// The lasting conditions: `lan`, or what differs from it, such as
    /// `regions=3,round-trip-ms=80,nearest-ms=10,sync-ms=50,kbit=2000,loss-permille=5`
    #[arg(long, value_parser = Environment::parse)]
    environment: Option<Environment>,
    /// Numbers of clients or users, such as `etcd=2,kubernetes=0,pace-ms=30` for a store and
    /// `deployments=2,counters=0` for a cluster. The seed determines the others
    #[arg(long)]
    pub workload: Option<String>,
    #[arg(long)]
    trouble_ms: Option<u64>,
    #[arg(long)]
    fault_pace_ms: Option<u64>,
    /// Add a known bug, to see whether it is found
    #[arg(long = "sabotage", value_name = "BUG")]
    injected_bug: Option<String>,
    /// After a violation, look for a smaller world with the same one
    #[arg(long)]
    shrink: bool,
    /// Run the world in two processes and compare their traces
    #[arg(long)]
    twice: bool,
    /// Add every known bug, one after the other, and count the worlds that it takes to find it.
    /// With `--sabotage`, only that one
    #[arg(long)]
    prove: bool,
    /// Directory for violations as JSON, and for histories that failed their check
    #[arg(long, default_value = "target/chaos")]
    failures: PathBuf,
    /// Print the logs of the components with simulated times to standard error, filtered by `TRIREME_LOG`
    #[arg(long)]
    logs: bool,
}

impl Common {
    /// Applies the arguments about faults.
    ///
    /// # Errors
    /// When a fault or a bug is unknown.
    pub fn change(&self, trouble: &mut Trouble) -> anyhow::Result<()> {
        if let Some(text) = &self.faults {
            trouble.faults = parse_faults(text)?;
        }
        trouble.environment = self.environment.unwrap_or(trouble.environment);
        let millis = |given: Option<u64>, usual| given.map_or(usual, Duration::from_millis);
        trouble.lasts = millis(self.trouble_ms, trouble.lasts);
        trouble.pace = millis(self.fault_pace_ms, trouble.pace);
        if let Some(name) = &self.injected_bug {
            trouble.injected_bug = Some(injected_bug::find(name)?.name);
        }
        Ok(())
    }
}

/// A program's arguments, from which its worlds are made.
pub trait Program: Parser + Sync {
    /// The package that contains it.
    const PACKAGE: &'static str;
    /// The bugs that its worlds must find.
    const BUGS: &'static [Bug];
    type World: World;

    fn common(&self) -> &Common;

    /// The world of a seed, changed by the arguments.
    ///
    /// # Errors
    /// When the arguments are invalid.
    fn world(&self, seed: u64) -> anyhow::Result<Self::World>;
}

/// Everything that determines a world. Displayed as one line.
pub trait World: Clone + Display + Send {
    /// The arguments that repeat it, without the program's name.
    fn arguments(&self) -> String;
    /// Worlds that are one step smaller, the largest steps first.
    fn smaller(&self) -> Vec<Self>;
    /// A readable name: `seed 7 of 3 members`.
    fn name(&self) -> String;
    /// The name of its failure file, without the extension.
    fn file_name(&self) -> String;
    /// Runs it to its end. A process can run only one.
    fn run(self) -> Summary;
}

/// Worlds that differ from another one by a single change.
pub struct Smaller<'a, W> {
    world: &'a W,
    pub worlds: Vec<W>,
}

impl<'a, W: Clone + PartialEq> Smaller<'a, W> {
    pub fn new(world: &'a W) -> Self {
        Self {
            world,
            worlds: Vec::new(),
        }
    }

    /// Adds the world with `change`, unless it is unchanged.
    pub fn add(&mut self, change: impl FnOnce(&mut W)) {
        let mut changed = self.world.clone();
        change(&mut changed);
        if changed != *self.world {
            self.worlds.push(changed);
        }
    }
}

/// The result of a world.
pub struct Summary {
    pub violation: Option<Violation>,
    /// The whole report. Its last line says how the world ended.
    pub text: String,
    /// The part that belongs into the failure file: an object.
    pub details: Value,
    /// The history of a store's clients, if it failed its check.
    pub history: Option<Recording>,
}

/// The main function of a program.
pub fn main<P: Program>() -> ExitCode {
    runner::answer(dispatch::<P>)
}

/// Does what the arguments ask for, and returns the exit code.
///
/// # Errors
/// When the arguments are invalid, or a process can't be started.
pub fn dispatch<P: Program>(program: &P) -> anyhow::Result<u8> {
    let common = program.common();
    if let Some(seeds) = common.seeds.clone() {
        // Report invalid arguments once, not in every world.
        program.world(seeds.start)?;
        let arguments = |seed| program.world(seed).map(|world| words(&world));
        let sweep = runner::sweep(seeds, common.jobs, arguments, |_| false);
        println!("{sweep}");
        return Ok(runner::exit_code(sweep.class()));
    }
    let world = program.world(common.seed)?;
    if common.prove {
        let only = common.injected_bug.as_deref();
        let failures = |bug: &Bug| common.failures.join(bug.name).display().to_string();
        let words = |bug: &Bug| vec!["--failures".to_owned(), failures(bug)];
        let hidden = runner::prove(P::BUGS, only, common.jobs, words);
        return Ok(u8::from(hidden > 0));
    }
    if common.twice {
        return Ok(runner::twice(&words(&world))?);
    }
    if common.shrink {
        let smallest = runner::shrink(world, World::smaller, words)?;
        println!("smallest: {}", again::<P>(&smallest));
        let ended = runner::run(&words(&smallest))?;
        println!("{}", ended.output);
        return Ok(runner::exit_code(ended.class));
    }
    println!("options {world}");
    runner::report_panics_and_hangs(world.name(), again::<P>(&world), common.failures.clone());
    if common.logs {
        crate::log_to_stderr();
    }
    let summary = test_os::isolated(common.seed, {
        let world = world.clone();
        move || world.run()
    });
    println!("{}", summary.text);
    let Some(violation) = &summary.violation else {
        return Ok(0);
    };
    let again = again::<P>(&world);
    println!("commit {}\nrepeat with: {again}", runner::commit());
    let mut failure = summary.details;
    failure["options"] = world.to_string().into();
    let file_name = format!("{}.json", world.file_name());
    match runner::write_failure(&common.failures.join(file_name), violation, &again, failure) {
        Ok(path) => println!("written to {}", path.display()),
        Err(error) => eprintln!("the failure could not be written: {error}"),
    }
    if let Some(history) = summary.history {
        history.save(&common.failures.join(format!("{}.history", world.file_name())));
    }
    Ok(violation.class.exit_code())
}

fn words(world: &impl World) -> Vec<String> {
    world.arguments().split(' ').map(str::to_owned).collect()
}

/// The command that repeats a world.
fn again<P: Program>(world: &P::World) -> String {
    format!("cargo run -p {} -- {}", P::PACKAGE, world.arguments())
}
