//! Runs worlds as processes: many seeds, two runs of one seed, smaller worlds that fail in the same way.
//!
//! A world runs in its own process, so the runner starts its own program again with the arguments of that
//! world. It knows nothing about worlds: it works with any program whose last line describes the result and
//! whose exit code is the class of the violation.

use crate::failover::Failovers;
use crate::injected_bug::{self, Bug};
use crate::outcome::{Class, Violation};
use anyhow::{Context as _, bail};
use clap::Parser;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The exit code for invalid arguments.
pub const USAGE: u8 = 4;

/// The main function of such a program: parses its arguments, runs `dispatch` and returns the exit code.
pub fn answer<A: Parser>(dispatch: impl FnOnce(&A) -> anyhow::Result<u8>) -> ExitCode {
    let arguments = match A::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            // Help and version aren't errors.
            let mistake = error.use_stderr();
            let _ = error.print();
            return if mistake {
                ExitCode::from(USAGE)
            } else {
                ExitCode::SUCCESS
            };
        }
    };
    match dispatch(&arguments) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(USAGE)
        }
    }
}

/// Runs one world in two processes, whose traces must be equal. Returns the exit code.
///
/// # Errors
/// When a process can't be started.
pub fn twice(arguments: &[String]) -> std::io::Result<u8> {
    let one = run(arguments)?;
    let other = run(arguments)?;
    println!("{}\n{}", one.last_line, other.last_line);
    if one.last_line != other.last_line {
        println!("VIOLATION two runs of one seed have different traces");
        return Ok(Class::Crash.exit_code());
    }
    Ok(exit_code(one.class))
}

/// 0 when every promise was kept.
pub fn exit_code(class: Option<Class>) -> u8 {
    class.map_or(0, Class::exit_code)
}

/// The end of a world's process.
#[derive(Debug, Clone)]
pub struct Ended {
    /// `None` if all promises were kept.
    pub class: Option<Class>,
    /// The line that describes the end.
    pub last_line: String,
    /// The line of the violation, if there was one.
    pub violation: Option<String>,
    pub output: String,
}

/// Runs one world, with these arguments.
///
/// # Errors
/// When the process can't be started.
pub fn run(arguments: &[String]) -> std::io::Result<Ended> {
    let output = Command::new(std::env::current_exe()?)
        .args(arguments)
        // A world is short-lived: returning memory to the system and requesting it again would
        // take a tenth of its time.
        .env("MIMALLOC_PURGE_DELAY", "-1")
        .stdin(Stdio::null())
        .output()?;
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    let class = match output.status.code() {
        Some(0) => None,
        // A killed or aborted process, or a panic outside of the simulation, counts as a crash.
        code => Some(code.and_then(Class::from_exit_code).unwrap_or(Class::Crash)),
    };
    if class.is_some() {
        text.push_str(&String::from_utf8_lossy(&output.stderr));
    }
    let ends = |line: &&str| line.starts_with("KEPT") || line.starts_with("BROKEN");
    Ok(Ended {
        class,
        last_line: text.lines().rfind(ends).unwrap_or("no last line").to_owned(),
        violation: text
            .lines()
            .find(|line| line.starts_with("VIOLATION"))
            .map(str::to_owned),
        output: text,
    })
}

/// The result of many worlds.
#[derive(Debug, Default)]
pub struct Sweep {
    pub worlds: u64,
    pub failovers: Failovers,
    /// The seeds that failed, with their results.
    pub failed: BTreeMap<u64, Ended>,
}

impl Sweep {
    /// The worst class. Determines the exit code of the sweep.
    pub fn class(&self) -> Option<Class> {
        self.failed.values().filter_map(|ended| ended.class).min()
    }
}

impl fmt::Display for Sweep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}{} worlds, {} broken",
            self.failovers,
            self.worlds,
            self.failed.len()
        )?;
        for (seed, ended) in &self.failed {
            write!(
                f,
                "\n  seed {seed}: {}",
                ended.violation.as_deref().unwrap_or("no violation reported")
            )?;
        }
        Ok(())
    }
}

/// Runs a world for each seed, several at the same time. Prints a line for each, and stops early when
/// `enough` returns true. A seed for which `arguments` fails counts as broken.
pub fn sweep(
    seeds: Range<u64>,
    jobs: usize,
    arguments: impl Fn(u64) -> anyhow::Result<Vec<String>> + Sync,
    enough: impl Fn(&Sweep) -> bool + Sync,
) -> Sweep {
    let next = AtomicU64::new(seeds.start);
    let sweep = Mutex::new(Sweep::default());
    let locked = || sweep.lock();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || enough(&locked()) {
                        return;
                    }
                    let ended = arguments(seed).and_then(|words| Ok(run(&words)?));
                    let ended = ended.unwrap_or_else(|error| Ended {
                        class: Some(Class::Crash),
                        last_line: format!("BROKEN seed {seed}: {error}"),
                        violation: Some(format!("VIOLATION the world could not be started: {error}")),
                        output: String::new(),
                    });
                    println!("{}", ended.last_line);
                    let mut sweep = locked();
                    sweep.worlds += 1;
                    sweep.failovers.read(&ended.output);
                    if ended.class.is_some() {
                        sweep.failed.insert(seed, ended);
                    }
                }
            });
        }
    });
    sweep.into_inner()
}

/// Parses `A..B`, without B.
///
/// # Errors
/// When it isn't a range, or an empty one.
pub fn parse_seeds(text: &str) -> anyhow::Result<Range<u64>> {
    let (from, to) = text
        .split_once("..")
        .context("expected a range of seeds, such as 1..50")?;
    let number = |text: &str| {
        text.parse::<u64>()
            .with_context(|| format!("`{text}` isn't a number"))
    };
    let seeds = number(from)?..number(to)?;
    if seeds.is_empty() {
        bail!("{text} is empty");
    }
    Ok(seeds)
}

/// Adds bugs one after the other, or `only` one, and counts the worlds that it takes to find
/// each. Worlds that miss a bug prove nothing, so the number of missed bugs is returned. `words`
/// are further arguments for these worlds.
pub fn prove(
    bugs: &[Bug],
    only: Option<&str>,
    jobs: usize,
    words: impl Fn(&Bug) -> Vec<String> + Sync,
) -> usize {
    let mut hidden = 0;
    for bug in bugs {
        if only.is_some_and(|only| only != bug.name) {
            continue;
        }
        let wanted = |seed: u64| {
            let mut all = vec!["--seed".to_owned(), seed.to_string()];
            all.extend(["--sabotage".to_owned(), bug.name.to_owned()]);
            all.extend(words(bug));
            all.extend(bug.arguments.iter().map(|word| (*word).to_owned()));
            if !bug.arguments.contains(&"--environment") {
                all.extend(["--environment".to_owned(), "lan".to_owned()]);
            }
            Ok(all)
        };
        let seeds = injected_bug::FIRST_SEED..injected_bug::FIRST_SEED + injected_bug::TRIES;
        let sweep = sweep(seeds, jobs, wanted, |sweep| !sweep.failed.is_empty());
        match sweep.failed.first_key_value() {
            Some((seed, ended)) => {
                let violation = ended.violation.as_deref().unwrap_or("a crash");
                let violation: String = violation.chars().take(160).collect();
                println!(
                    "FOUND {} after {} worlds, at seed {seed}: {violation}",
                    bug.name, sweep.worlds
                );
            }
            None => {
                hidden += 1;
                println!("HIDDEN {} from {} worlds: {}", bug.name, sweep.worlds, bug.what);
            }
        }
    }
    println!("{hidden} bugs were not found");
    hidden
}

/// Looks for a smaller world that fails in the same way: takes the first candidate that does,
/// again and again.
pub fn shrink<O: Clone>(
    start: O,
    candidates: impl Fn(&O) -> Vec<O>,
    arguments: impl Fn(&O) -> Vec<String>,
) -> std::io::Result<O> {
    let promise = |ended: &Ended| {
        let violation = ended.violation.clone().unwrap_or_default();
        // Compares only the promise, because names and times differ between worlds.
        let words = violation.split(": ").take(2).collect::<Vec<_>>().join(": ");
        (ended.class, words)
    };
    let wanted = promise(&run(&arguments(&start))?);
    if wanted.0.is_none() {
        return Ok(start);
    }
    let mut smallest = start;
    'again: loop {
        for candidate in candidates(&smallest) {
            let ended = run(&arguments(&candidate))?;
            if promise(&ended) == wanted {
                println!("smaller: {}", arguments(&candidate).join(" "));
                smallest = candidate;
                continue 'again;
            }
        }
        return Ok(smallest);
    }
}

/// From now on, a panic or a tick that never ends stops the process with a report. Unwinding through a world
/// may panic again, and then nothing would be reported. `world` is its name and `again` the command that
/// repeats it. With `RUST_BACKTRACE=1`, the location of a panic is printed to standard error.
pub fn report_panics_and_hangs(world: String, again: String, failures: PathBuf) {
    let exit = move |at: Duration, violation: Violation, ending: &str| {
        println!("VIOLATION {violation}");
        println!("BROKEN {world} after {at:?} simulated: {ending}");
        println!("commit {}\nrepeat with: {again}", commit());
        let path = failures.join(format!("{}.json", world.replace(' ', "-")));
        match write_failure(&path, &violation, &again, json!({})) {
            Ok(path) => println!("written to {}", path.display()),
            Err(error) => println!("the failure could not be written: {error}"),
        }
        std::process::exit(i32::from(violation.class.exit_code()));
    };
    let exit_after_hang = exit.clone();
    std::thread::spawn(move || {
        let (at, violation) = crate::watchdog::wait_for_stuck_tick();
        exit_after_hang(at, violation, "a hang");
    });
    std::panic::set_hook(Box::new(move |panic| {
        let at = crate::history::now();
        let what = format!("at {at:?}: {panic}").replace('\n', " ");
        eprintln!("{}", std::backtrace::Backtrace::capture());
        exit(at, Violation::crash("nothing panics", &what), "a crash");
    }));
}

/// Writes the command that repeats a violation, and the details of its world, to `path`. Returns the path.
///
/// # Errors
/// When it can't be written.
pub fn write_failure<'a>(
    path: &'a Path,
    violation: &Violation,
    again: &str,
    details: Value,
) -> std::io::Result<&'a Path> {
    let mut failure = details;
    failure["commit"] = commit().into();
    failure["again"] = again.into();
    failure["class"] = violation.class.to_string().into();
    failure["promise"] = violation.promise.clone().into();
    failure["what"] = violation.what.clone().into();
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    std::fs::write(path, format!("{failure:#}\n"))?;
    Ok(path)
}

/// The commit that is checked out, for reports.
pub fn commit() -> String {
    let output = Command::new("git")
        .args(["rev-parse", "--short", "HEAD"])
        .output();
    match output {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        _ => "unknown".to_owned(),
    }
}
