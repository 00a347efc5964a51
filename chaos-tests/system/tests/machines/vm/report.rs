//! The results of all steps. A run takes long, so it goes on after a failed step.

use anyhow::{anyhow, ensure};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

#[derive(Default)]
pub struct Report {
    failed: Vec<String>,
}

impl Report {
    /// Runs a step, and records its result.
    pub fn step(&mut self, name: &str, body: impl FnOnce() -> anyhow::Result<()>) {
        println!("== {name}");
        let began = Instant::now();
        match catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|_| Err(anyhow!("see above"))) {
            Ok(()) => println!("== {name}: ok in {:.1?}", began.elapsed()),
            Err(error) => {
                println!("== {name}: FAILED: {error:#}");
                self.failed.push(name.to_owned());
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
        let before = self.failed.len();
        self.step(name, &mut body);
        if self.failed.len() == before {
            Ok(())
        } else {
            body()
        }
    }

    /// # Errors
    /// When a step has failed.
    pub fn finish(&self) -> anyhow::Result<()> {
        ensure!(self.failed.is_empty(), "these steps failed: {:?}", self.failed);
        Ok(())
    }
}
