//! The results of all steps. A run takes long, so it goes on after a failed step.

use crate::shell;
use anyhow::bail;
use std::time::{Duration, Instant};

/// How long a condition may take. It is generous because the processors may be emulated.
const CONDITION_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct Report {
    scenario: &'static str,
    lines: Vec<String>,
    failures: usize,
}

impl Report {
    /// Runs a scenario. Its error means that its remaining steps couldn't run.
    pub fn scenario(&mut self, name: &'static str, body: impl FnOnce(&mut Self) -> anyhow::Result<()>) {
        self.scenario = name;
        if let Err(error) = body(self) {
            self.step("the remaining steps", || Err(error));
        }
    }

    /// Runs a step, and records its result.
    pub fn step(&mut self, name: &str, body: impl FnOnce() -> anyhow::Result<()>) {
        let name = format!("{}: {name}", self.scenario);
        match shell::step(&name, body) {
            Ok(()) => self.lines.push(format!("ok      {name}")),
            Err(error) => {
                println!("{error:#}");
                self.lines.push(format!("FAILED  {name}"));
                self.failures += 1;
            }
        }
    }

    /// Runs a step that later ones depend on. If it fails, that is recorded, and it gets a second attempt so
    /// that the later steps can run.
    ///
    /// # Errors
    /// When the second attempt fails too.
    pub fn prerequisite(
        &mut self,
        name: &str,
        mut body: impl FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let before = self.failures;
        self.step(name, &mut body);
        if self.failures == before { Ok(()) } else { body() }
    }

    /// Prints all results.
    ///
    /// # Errors
    /// When a step has failed.
    pub fn finish(self) -> anyhow::Result<()> {
        println!("\n{}", self.lines.join("\n"));
        if self.failures > 0 {
            bail!("{} of {} steps failed", self.failures, self.lines.len());
        }
        Ok(())
    }
}

/// Waits until `condition` holds.
///
/// # Errors
/// The last error of the condition, if it doesn't hold in time.
pub fn wait<T>(what: &str, mut condition: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let start = Instant::now();
    let mut last = String::new();
    loop {
        let error = match condition() {
            Ok(value) => return Ok(value),
            Err(error) if start.elapsed() > CONDITION_TIMEOUT => {
                return Err(error.context(format!("timed out waiting until {what}")));
            }
            Err(error) => format!("{error:#}"),
        };
        if error != last {
            println!("waiting until {what}: {error}");
            last = error;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
