//! What a load costs, from `/proc` and `/sys`.

use anyhow::Context as _;
use std::fs::{self, File};
use std::path::Path;

/// Linux reports CPU time in hundredths of a second, so very short loads have coarse figures.
const TICKS_PER_SECOND: f64 = 100.0;
const ESTABLISHED: &str = "01";

/// Returns how long the machine's cores have been busy.
pub fn machine_cpu_seconds() -> anyhow::Result<f64> {
    // All but idle and iowait: user, nice, system, irq, softirq and steal (proc_stat(5)).
    let busy = sum_of_fields(&fs::read_to_string("/proc/stat")?, &[1, 2, 3, 6, 7, 8]);
    Ok(busy.context("failed to parse /proc/stat")? / TICKS_PER_SECOND)
}

/// Returns the user and system time of the processes together.
pub fn cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    Ok(sum_of_processes(pids, "stat", cpu_ticks)? / TICKS_PER_SECOND)
}

/// The CPU time of processes at one moment.
pub struct CpuTime {
    processes: usize,
    coarse: f64,
    /// The exact time of the threads that exist.
    threads_time: f64,
}

impl CpuTime {
    pub fn read(pids: &[u32]) -> anyhow::Result<Self> {
        let threads = pids
            .iter()
            .flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten());
        let nanoseconds = threads
            .flat_map(|thread| fs::read_to_string(thread?.path().join("schedstat")))
            .filter_map(|text| sum_of_fields(&text, &[0]));
        Ok(Self {
            processes: pids.len(),
            threads_time: nanoseconds.sum::<f64>() / 1e9,
            coarse: cpu_seconds(pids)?,
        })
    }

    /// The threads' times count if they agree with the coarse ones. They don't if a busy thread has ended.
    pub fn seconds_since(&self, earlier: &Self) -> f64 {
        let (exact, coarse) = (
            self.threads_time - earlier.threads_time,
            self.coarse - earlier.coarse,
        );
        let resolution = 2.0 * self.processes as f64 / TICKS_PER_SECOND;
        if exact > 0.0 && (exact - coarse).abs() <= resolution {
            exact
        } else {
            coarse
        }
    }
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
        Memory::Resident => ("status", "VmRSS:"),
        Memory::Peak => ("status", "VmHWM:"),
        Memory::Proportional => ("smaps_rollup", "Pss:"),
        Memory::Anonymous => ("status", "RssAnon:"),
    };
    sum_of_processes(pids, file, |text| mib(text, name))
}

pub fn children(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
    let listed: String = threads
        .flat_map(|thread| fs::read_to_string(thread?.path().join("children")))
        .collect();
    listed.split_whitespace().flat_map(str::parse).collect()
}

/// Returns the child whose first argument is `command`.
pub fn child(pid: u32, command: &str) -> Option<u32> {
    children(pid).into_iter().find(|child| {
        let arguments = support::process::arguments(*child).unwrap_or_default();
        arguments.get(1).is_some_and(|first| first == command)
    })
}

/// Counts the TCP connections to a port in the process's network namespace.
pub fn connections_to(pid: u32, port: u16) -> anyhow::Result<usize> {
    let ipv6 = read(pid, "net/tcp6").unwrap_or_default();
    Ok(connections(&read(pid, "net/tcp")?, port) + connections(&ipv6, port))
}

fn read(pid: u32, file: &str) -> anyhow::Result<String> {
    let path = format!("/proc/{pid}/{file}");
    fs::read_to_string(&path).with_context(|| format!("failed to read {path}"))
}

fn sum_of_processes(pids: &[u32], file: &str, parse: impl Fn(&str) -> Option<f64>) -> anyhow::Result<f64> {
    let value = |pid: &u32| parse(&read(*pid, file)?).with_context(|| format!("process {pid} has ended"));
    pids.iter().map(value).sum()
}

fn mib(text: &str, name: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(sum_of_fields(rest, &[0])? / 1024.0)
}

fn connections(sockets: &str, port: u16) -> usize {
    let port = format!(":{port:04X}");
    let is_connection = |line: &&str| {
        let mut fields = line.split_whitespace();
        let local = fields.nth(1);
        let state = fields.nth(1);
        local.is_some_and(|local| local.ends_with(&port)) && state == Some(ESTABLISHED)
    };
    sockets.lines().filter(is_connection).count()
}

/// Adds utime and stime (proc_pid_stat(5)). The name before them may contain anything.
fn cpu_ticks(stat: &str) -> Option<f64> {
    sum_of_fields(stat.rsplit_once(')')?.1, &[11, 12])
}

/// Returns all bytes that were written to the disk of `directory`, or `None` if it has no block device.
/// A process's own counter would also count the unchanged parts of large pages.
pub fn written_bytes(directory: &Path) -> Option<f64> {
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
    fn cpu_time_is_that_of_the_process_without_its_children() {
        assert_eq!(
            cpu_ticks("7 (a) b) S 1 7 7 0 -1 4194560 90 0 3 0 200 31 5000 6000 20"),
            Some(231.0)
        );
        assert_eq!(cpu_ticks("7 (a) S 1"), None);
    }

    #[test]
    fn the_time_of_a_thread_that_has_ended_still_counts() {
        let time = |coarse, threads_time| CpuTime {
            processes: 1,
            coarse,
            threads_time,
        };
        assert_eq!(time(4.0, 4.0078125).seconds_since(&time(4.0, 4.0)), 0.0078125);
        assert_eq!(time(5.0, 4.5).seconds_since(&time(4.0, 4.0)), 1.0);
    }

    #[test]
    fn usage_leaves_out_the_children() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 10 20 30 40 150 50 900 900 20 0";
        assert_eq!(cpu_ticks(stat), Some(2.0 * TICKS_PER_SECOND));
        let status = "VmHWM:\t 3072 kB\nVmRSS:\t 1024 kB\n";
        assert_eq!(mib(status, "VmRSS:"), Some(1.0));
        assert_eq!(mib(status, "VmHWM:"), Some(3.0));
        assert_eq!(mib("State:\tZ (zombie)\n", "VmRSS:"), None);
    }

    #[test]
    fn listeners_and_outgoing_connections_are_not_counted() {
        let sockets = "sl local_address rem_address st
            0: 00000000:192B 00000000:0000 0A
            1: 0200C80A:192B E800C80A:9C40 01
            2: 0200C80A:9C41 0300C80A:192B 01";
        assert_eq!(connections(sockets, 6443), 1);
    }
}
