//! The files in `docs/results`. Each has every round of one run of a task, and says what ran where.

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// Measured values. Each name ends in its unit.
pub type Figures = BTreeMap<String, f64>;

#[derive(Serialize, Deserialize)]
pub struct Results {
    pub date: String,
    pub machine: Machine,
    /// The measured build, and then what it is compared with.
    pub sides: Vec<Side>,
    pub parameters: serde_json::Value,
    pub rounds: Vec<Round>,
}

#[derive(Serialize, Deserialize)]
pub struct Machine {
    pub cpu: String,
    pub cores: usize,
    pub memory_gib: u64,
    pub kernel: String,
}

#[derive(Serialize, Deserialize)]
pub struct Side {
    pub name: String,
    /// Trireme's version ends in its commit.
    pub version: String,
}

#[derive(Serialize, Deserialize)]
pub struct Round {
    /// What was measured, in the words of a table's first column.
    pub row: String,
    /// An index into [`Results::sides`].
    pub side: usize,
    pub figures: Figures,
}

impl Results {
    /// Returns results of today and this machine, without rounds.
    pub fn begin(sides: Vec<Side>, parameters: serde_json::Value) -> anyhow::Result<Self> {
        Ok(Self {
            date: first_line(Command::new("date").args(["-u", "+%F"]))?,
            machine: Machine::this()?,
            sides,
            parameters,
            rounds: Vec::new(),
        })
    }

    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let failed = || format!("failed to read {}", path.display());
        serde_json::from_slice(&std::fs::read(path).with_context(failed)?).with_context(failed)
    }

    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        let failed = || format!("failed to write {}", path.display());
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory).with_context(failed)?;
        }
        std::fs::write(path, serde_json::to_string_pretty(self)? + "\n").with_context(failed)
    }

    /// Returns the rows in the order of their first rounds.
    pub fn rows(&self) -> Vec<&str> {
        let mut rows = Vec::new();
        for round in &self.rounds {
            if !rows.contains(&round.row.as_str()) {
                rows.push(round.row.as_str());
            }
        }
        rows
    }

    /// Returns the medians of the sides that have this figure, as "3,047 : 1,004".
    pub fn medians(&self, row: &str, figure: &str) -> Option<String> {
        let medians =
            (0..self.sides.len()).filter_map(|side| median(self.values(row, side, figure).collect()));
        let medians: Vec<_> = medians.map(number).collect();
        (!medians.is_empty()).then(|| medians.join(" : "))
    }

    /// Divides the first side by the second in each round.
    /// Returns the median and the range, as "1.20 (1.10 to 1.35)".
    pub fn ratio(&self, row: &str, figure: &str) -> Option<String> {
        let pairs = self.values(row, 0, figure).zip(self.values(row, 1, figure));
        let ratios: Vec<_> = pairs.map(|(first, second)| first / second).collect();
        let lowest = ratios.iter().copied().reduce(f64::min)?;
        let highest = ratios.iter().copied().reduce(f64::max)?;
        let is_defined = ratios.iter().all(|ratio| ratio.is_finite());
        let median = median(ratios).filter(|_| is_defined)?;
        Some(format!("{median:.2} ({lowest:.2} to {highest:.2})"))
    }

    /// Returns a sentence that says what was measured, when and where.
    pub fn origin(&self) -> String {
        let sides = self.sides.iter().map(ToString::to_string);
        format!(
            "{}, measured on {} with {} cores ({}) and {} GiB.",
            sides.into_iter().collect::<Vec<_>>().join(" : "),
            self.date,
            self.machine.cores,
            self.machine.cpu,
            self.machine.memory_gib
        )
    }

    fn values(&self, row: &str, side: usize, figure: &str) -> impl Iterator<Item = f64> {
        let rounds = self
            .rounds
            .iter()
            .filter(move |round| round.row == row && round.side == side);
        rounds.filter_map(move |round| round.figures.get(figure).copied())
    }
}

impl Side {
    pub fn trireme(binary: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            name: "Trireme".to_owned(),
            version: version_of(binary)?,
        })
    }
}

impl std::fmt::Display for Side {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {}", self.name, self.version)
    }
}

impl Machine {
    fn this() -> anyhow::Result<Self> {
        let field = |file: &str, name: &str| {
            let text = std::fs::read_to_string(file).ok()?;
            let line = text.lines().find(|line| line.starts_with(name))?;
            Some(line.split_once(':')?.1.trim().to_owned())
        };
        let memory = field("/proc/meminfo", "MemTotal").context("failed to read the size of the memory")?;
        Ok(Self {
            cpu: field("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
            cores: std::thread::available_parallelism()?.get(),
            memory_gib: memory.trim_end_matches(" kB").parse::<u64>()?.div_ceil(1 << 20),
            kernel: first_line(Command::new("uname").arg("-r"))?,
        })
    }
}

/// Asks Trireme, etcd or a server of Kubernetes for its version.
pub fn version_of(program: &Path) -> anyhow::Result<String> {
    let line = first_line(Command::new(program).arg("--version"))?;
    let version = line.rsplit(' ').next().unwrap_or_default();
    Ok(version.trim_start_matches('v').to_owned())
}

fn first_line(command: &mut Command) -> anyhow::Result<String> {
    let output = command
        .output()
        .with_context(|| format!("failed to run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", output.status);
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text
        .lines()
        .next()
        .with_context(|| format!("{command:?} printed nothing"))?;
    Ok(line.to_owned())
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = values.get(values.len() / 2)?;
    Some(upper.midpoint(values[(values.len() - 1) / 2]))
}

/// Formats a figure with commas between thousands, and with decimals only if it is small.
fn number(value: f64) -> String {
    if value.fract() != 0.0 && value < 100.0 {
        let decimals = if value < 10.0 { 2 } else { 1 };
        return format!("{value:.decimals$}");
    }
    let mut text = format!("{value:.0}");
    for position in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(position, ',');
    }
    text
}
