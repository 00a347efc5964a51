//! The rate, the latencies and the costs of a load.

use crate::process::{CpuTime, Memory, cpu_seconds, machine_cpu_seconds, memory_mib, written_bytes};
use crate::statistics::{figures, percentile_ms};
use results::Figures;
use std::time::{Duration, Instant};
use test_harness::Daemons;

/// Measures from its start to its stop.
pub struct Meter<'a> {
    servers: &'a Daemons,
    written_bytes: Option<f64>,
    cpu: CpuSeconds,
    started: Instant,
}

struct CpuSeconds {
    servers: CpuTime,
    client: f64,
    machine: f64,
}

impl<'a> Meter<'a> {
    pub fn start(servers: &'a Daemons) -> anyhow::Result<Self> {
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
        let servers = cpu.servers.seconds_since(&self.cpu.servers);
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
    fn read(servers: &Daemons) -> anyhow::Result<Self> {
        Ok(Self {
            servers: CpuTime::read(&servers.pids())?,
            client: cpu_seconds(&[std::process::id()])?,
            machine: machine_cpu_seconds()?,
        })
    }
}
