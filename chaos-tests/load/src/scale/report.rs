//! Prints each figure and saves it at once, so that an aborted run keeps what it has measured.

use super::options::{Options, Size};
use crate::statistics;
use anyhow::Context as _;
use results::{Figures, Results, Round, Side};
use std::path::PathBuf;
use std::time::Duration;

/// Prints a row whose name and format have been released. Programs read these rows, so neither may change.
pub fn note(name: &str, value: impl std::fmt::Display) {
    println!("| {name} | {value} |");
}

pub struct Report {
    results: Results,
    file: Option<PathBuf>,
}

impl Report {
    pub fn new(options: &Options) -> anyhow::Result<Self> {
        Ok(Self {
            results: Results::begin(vec![Side::trireme(&options.binary)?], options.parameters()?)?,
            file: options.results.clone(),
        })
    }

    pub fn begin_row(&mut self, size: Size) -> anyhow::Result<()> {
        let row = format!("{} nodes", size.nodes);
        println!("== {row}");
        self.results.rounds.push(Round {
            row,
            side: 0,
            figures: Figures::new(),
        });
        self.record("nodes", size.nodes)?;
        self.record("pods", size.pods)
    }

    /// Sets a figure of the current row. Leaves out one that is undefined, because JSON can't hold it.
    pub fn record(&mut self, name: &str, value: impl Into<f64>) -> anyhow::Result<()> {
        let value = statistics::round(value.into());
        println!("| {name} | {value} |");
        if value.is_finite() {
            let round = self.results.rounds.last_mut().context("no row has begun")?;
            round.figures.insert(name.to_owned(), value);
        }
        self.save()
    }

    /// Records a time, and [notes](note) it as `released`.
    pub fn time(&mut self, name: &str, released: &str, time: Duration) -> anyhow::Result<()> {
        note(released, format!("{:.1} s", time.as_secs_f64()));
        self.record(name, time.as_secs_f64())
    }

    pub fn count(&mut self, name: &str, count: usize) -> anyhow::Result<()> {
        self.record(name, u32::try_from(count)?)
    }

    fn save(&self) -> anyhow::Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let partial = file.with_extension("partial");
        self.results.write(&partial)?;
        std::fs::rename(&partial, file).with_context(|| format!("failed to write {}", file.display()))
    }
}
