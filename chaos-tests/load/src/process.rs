//! What a load costs, from `/proc` and `/sys`.

use crate::servers::Servers;
use anyhow::Context as _;
use results::Figures;
use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

/// Linux reports CPU time in hundredths of a second, so very short loads have coarse figures.
const TICKS_PER_SECOND: f64 = 100.0;

/// Measures from its start to its stop.
pub struct Meter<'a> {
    servers: &'a Servers,
    written_bytes: Option<f64>,
    cpu: CpuSeconds,
    started: Instant,
}

struct CpuSeconds {
    servers: f64,
    client: f64,
    machine: f64,
}

impl<'a> Meter<'a> {
    pub fn start(servers: &'a Servers) -> anyhow::Result<Self> {
        Ok(Self {
            servers,
            written_bytes: written_bytes(servers.directory()),
            cpu: CpuSeconds::read(servers)?,
            started: Instant::now(),
        })
    }

    /// Returns the figures of the operations that had these latencies. Costs are those of one operation.
    pub fn stop(self, mut latencies: Vec<Duration>) -> anyhow::Result<Figures> {
        let seconds = self.started.elapsed().as_secs_f64();
        let cpu = CpuSeconds::read(self.servers)?;
        let servers = cpu.servers - self.cpu.servers;
        let client = cpu.client - self.cpu.client;
        let others = cpu.machine - self.cpu.machine - servers - client;
        let count = latencies.len() as f64;
        let mut measured = figures([
            ("per_second", count / seconds),
            ("p50_ms", percentile_ms(&mut latencies, 50)),
            ("p99_ms", percentile_ms(&mut latencies, 99)),
            ("cpu_us", servers * 1e6 / count),
            ("client_cpu_us", client * 1e6 / count),
            ("other_cores", others.max(0.0) / seconds),
            ("peak_mib", memory_mib(&self.servers.pids(), Memory::Peak)?),
        ]);
        if let Some((before, after)) = self.written_bytes.zip(written_bytes(self.servers.directory())) {
            measured.extend(figures([("written_kb", (after - before) / 1e3 / count)]));
        }
        Ok(measured)
    }
}

impl CpuSeconds {
    fn read(servers: &Servers) -> anyhow::Result<Self> {
        let stat = fs::read_to_string("/proc/stat")?;
        // All but idle and iowait: user, nice, system, irq, softirq and steal (proc_stat(5)).
        let busy = sum_of_fields(&stat, &[1, 2, 3, 6, 7, 8]).context("failed to parse /proc/stat")?;
        Ok(Self {
            servers: cpu_seconds(&servers.pids())?,
            client: cpu_seconds(&[std::process::id()])?,
            machine: busy / TICKS_PER_SECOND,
        })
    }
}

/// Rounds the values to three decimals.
pub fn figures<const N: usize>(values: [(&str, f64); N]) -> Figures {
    values
        .map(|(name, value)| (name.to_owned(), (value * 1e3).round() / 1e3))
        .into()
}

/// Returns the percentile by nearest rank, or NaN if there are no latencies.
pub fn percentile_ms(latencies: &mut [Duration], percent: usize) -> f64 {
    match (latencies.len() * percent).div_ceil(100).checked_sub(1) {
        Some(index) => latencies.select_nth_unstable(index).1.as_secs_f64() * 1e3,
        None => f64::NAN,
    }
}

/// Returns the user and system time of the processes together.
pub fn cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    Ok(sum_of_processes(pids, "stat", cpu_ticks)? / TICKS_PER_SECOND)
}

#[derive(Clone, Copy)]
pub enum Memory {
    Resident,
    /// The highest resident memory so far.
    Peak,
    /// Resident memory, with each shared page divided among its users.
    Proportional,
    /// Resident memory that no file backs.
    Anonymous,
}

pub fn memory_mib(pids: &[u32], kind: Memory) -> anyhow::Result<f64> {
    let (file, name) = match kind {
        Memory::Resident => ("status", "\nVmRSS:"),
        Memory::Peak => ("status", "\nVmHWM:"),
        Memory::Proportional => ("smaps_rollup", "\nPss:"),
        Memory::Anonymous => ("status", "\nRssAnon:"),
    };
    Ok(sum_of_processes(pids, file, |text| sum_of_fields(text.split_once(name)?.1, &[0]))? / 1024.0)
}

fn sum_of_processes(pids: &[u32], file: &str, parse: impl Fn(&str) -> Option<f64>) -> anyhow::Result<f64> {
    let of_process = |pid| {
        let path = format!("/proc/{pid}/{file}");
        let text = fs::read_to_string(&path).with_context(|| format!("failed to read {path}"))?;
        parse(&text).with_context(|| format!("failed to parse {path}"))
    };
    pids.iter().map(of_process).sum()
}

/// Adds utime and stime (proc_pid_stat(5)). The name before them may contain anything.
fn cpu_ticks(stat: &str) -> Option<f64> {
    sum_of_fields(stat.rsplit_once(')')?.1, &[11, 12])
}

/// Returns all bytes that were written to the disk of `directory`, or `None` if it has no block device.
/// A process's own counter would also count the unchanged parts of large pages.
fn written_bytes(directory: &Path) -> Option<f64> {
    let directory = File::open(directory).ok()?;
    rustix::fs::syncfs(&directory).ok()?;
    let device = rustix::fs::fstat(&directory).ok()?.st_dev;
    let path = format!(
        "/sys/dev/block/{}:{}/stat",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    );
    let sectors = sum_of_fields(&fs::read_to_string(path).ok()?, &[6])?;
    Some(sectors * 512.0)
}

fn sum_of_fields(text: &str, indices: &[usize]) -> Option<f64> {
    indices
        .iter()
        .map(|index| text.split_whitespace().nth(*index)?.parse::<f64>().ok())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_by_nearest_rank() {
        let mut latencies = Vec::from_iter((1..=101).rev().map(Duration::from_secs));
        let found = [50, 99, 100].map(|percent| percentile_ms(&mut latencies, percent));
        assert_eq!(found, [51_000.0, 100_000.0, 101_000.0]);
        assert!(percentile_ms(&mut [], 50).is_nan());
    }

    #[test]
    fn cpu_time_is_that_of_the_process_without_its_children() {
        assert_eq!(
            cpu_ticks("7 (a) b) S 1 7 7 0 -1 4194560 90 0 3 0 200 31 5000 6000 20"),
            Some(231.0)
        );
        assert_eq!(cpu_ticks("7 (a) S 1"), None);
    }
}
