//! What every run has: the build under test, a directory for logs, and a results file.

use anyhow::Context as _;
use chaos_load::existing;
use clap::Args;
use results::Results;
use std::path::{Path, PathBuf};

#[derive(Args, Clone)]
pub struct Run {
    /// The build of Trireme to test
    #[arg(long, value_name = "FILE", value_parser = existing)]
    pub binary: PathBuf,
    /// Each run creates a directory in this one, for its logs and its servers' data
    #[arg(long, value_name = "DIRECTORY", default_value = "target/compat")]
    logs: PathBuf,
    /// Where a whole run records its results
    #[arg(long, value_name = "DIRECTORY", default_value = "docs/results")]
    results: PathBuf,
}

impl Run {
    /// The directory is new, so no report of an earlier run can be taken for this one's.
    pub fn create_directory(&self, name: &str) -> anyhow::Result<PathBuf> {
        let directory =
            std::path::absolute(&self.logs)?.join(format!("{name}-{:08x}", rand::random::<u32>()));
        std::fs::create_dir_all(&self.logs)
            .and_then(|()| std::fs::create_dir(&directory))
            .with_context(|| format!("failed to create {}", directory.display()))?;
        println!("logs: {}", directory.display());
        Ok(directory)
    }

    /// The results of a partial run stay with its logs, so that they don't replace the manual's figures.
    pub fn record(
        &self,
        name: &str,
        results: &Results,
        directory: &Path,
        is_whole: bool,
    ) -> anyhow::Result<()> {
        let path = if is_whole { &self.results } else { directory }.join(format!("{name}.json"));
        results.write(&path)?;
        println!("results: {}", path.display());
        Ok(())
    }
}
