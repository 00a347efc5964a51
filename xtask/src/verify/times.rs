//! Measures the steps, and prints their times.

use anyhow::Context as _;
use std::time::{Duration, Instant};

/// The unit of the CPU times in `/proc`.
const TICK_MILLIS: u64 = 10;

/// The result of one step.
pub struct Row {
    pub name: &'static str,
    pub passed: bool,
    pub wall: Duration,
    pub cpu: Duration,
}

/// Counts the CPU time of the whole machine, because the processes of local clusters are not our children.
pub struct Stopwatch {
    start: Instant,
    busy: Duration,
}

impl Stopwatch {
    pub fn start() -> anyhow::Result<Self> {
        Ok(Self {
            start: Instant::now(),
            busy: machine_cpu()?,
        })
    }

    pub fn row(&self, name: &'static str, passed: bool) -> anyhow::Result<Row> {
        Ok(Row {
            name,
            passed,
            wall: self.start.elapsed(),
            cpu: machine_cpu()?.saturating_sub(self.busy),
        })
    }
}

fn machine_cpu() -> anyhow::Result<Duration> {
    read("/proc/stat", parse_machine)
}

/// Returns the CPU time of a process and of the children that it has waited for.
pub fn process_cpu(id: u32) -> anyhow::Result<Duration> {
    read(&format!("/proc/{id}/stat"), parse_process)
}

fn read(path: &str, parse: fn(&str) -> Option<Duration>) -> anyhow::Result<Duration> {
    let text = std::fs::read_to_string(path).with_context(|| format!("failed to read {path}"))?;
    parse(&text).with_context(|| format!("failed to parse {path}"))
}

/// Adds `user`, `nice`, `system`, `irq` and `softirq`; see proc_stat(5).
fn parse_machine(stat: &str) -> Option<Duration> {
    sum(stat, &[1, 2, 3, 6, 7])
}

/// Adds `utime`, `stime`, `cutime` and `cstime`; see proc_pid_stat(5).
fn parse_process(stat: &str) -> Option<Duration> {
    sum(stat.rsplit_once(')')?.1, &[11, 12, 13, 14])
}

fn sum(text: &str, columns: &[usize]) -> Option<Duration> {
    let ticks = |column: &usize| text.split_whitespace().nth(*column)?.parse::<u64>().ok();
    let total = columns.iter().map(ticks).sum::<Option<u64>>()?;
    Some(Duration::from_millis(total * TICK_MILLIS))
}

pub fn print(rows: &[Row]) {
    println!("\n{:<12} {:>8} {:>8}", "step", "wall", "CPU");
    for row in rows {
        let wall = row.wall.as_secs_f64();
        let cpu = row.cpu.as_secs_f64();
        let verdict = if row.passed { "ok" } else { "FAILED" };
        println!("{:<12} {wall:>6.0} s {cpu:>6.0} s  {verdict}", row.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_and_stolen_time_is_not_cpu_time() {
        let stat = "cpu  100 200 400 7000 9000 800 1600 5000 0 0\ncpu0 1 2 3";
        assert_eq!(parse_machine(stat), Some(Duration::from_secs(31)));
    }

    #[test]
    fn a_process_has_the_cpu_time_of_its_children() {
        let stat = "7 (a) b) Z 1 7 7 0 -1 4194304 11 12 13 14 100 200 400 800 20 0 1";
        assert_eq!(parse_process(stat), Some(Duration::from_secs(15)));
    }
}
