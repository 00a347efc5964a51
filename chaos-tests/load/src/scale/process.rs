//! What `/proc` says about a process.

use anyhow::Context as _;

/// `USER_HZ`, the unit of times in `/proc`.
const TICKS_IN_SECOND: f64 = 100.0;
const ESTABLISHED: &str = "01";

#[derive(Clone, Copy)]
pub struct Process(pub u64);

/// What a process uses, without its children.
#[derive(Debug, PartialEq)]
pub struct Usage {
    pub cpu_seconds: f64,
    pub resident_mib: f64,
    pub peak_mib: f64,
}

impl Process {
    /// Returns the child whose first argument is `command`.
    pub fn child(self, command: &str) -> Option<Self> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.0)).ok()?;
        let children: String = threads
            .flatten()
            .filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok())
            .collect();
        let mut children = children.split_whitespace().flat_map(str::parse).map(Self);
        children.find(|child| {
            child
                .read("cmdline")
                .is_ok_and(|line| line.split('\0').nth(1) == Some(command))
        })
    }

    pub fn usage(self) -> anyhow::Result<Usage> {
        usage(&self.read("stat")?, &self.read("status")?)
            .with_context(|| format!("process {} has ended", self.0))
    }

    /// Counts the TCP connections to a port in the process's network namespace.
    pub fn connections(self, port: u16) -> anyhow::Result<usize> {
        let ipv6 = self.read("net/tcp6").unwrap_or_default();
        Ok(connections(&self.read("net/tcp")?, port) + connections(&ipv6, port))
    }

    fn read(self, file: &str) -> anyhow::Result<String> {
        let path = format!("/proc/{}/{file}", self.0);
        std::fs::read_to_string(&path).with_context(|| format!("failed to read {path}"))
    }
}

fn usage(stat: &str, status: &str) -> Option<Usage> {
    // `utime` and `stime` are the 12th and 13th field after the name, which may contain anything.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<f64>().ok();
    let mib = |name: &str| {
        let rest = status.lines().find_map(|line| line.strip_prefix(name))?;
        Some(rest.split_whitespace().next()?.parse::<f64>().ok()? / 1024.0)
    };
    Some(Usage {
        cpu_seconds: (ticks()? + ticks()?) / TICKS_IN_SECOND,
        resident_mib: mib("VmRSS:")?,
        peak_mib: mib("VmHWM:")?,
    })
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

#[cfg(test)]
mod tests {
    use super::{Usage, connections, usage};

    #[test]
    fn usage_leaves_out_the_children() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 10 20 30 40 150 50 900 900 20 0";
        let expected = Usage {
            cpu_seconds: 2.0,
            resident_mib: 1.0,
            peak_mib: 3.0,
        };
        assert_eq!(
            usage(stat, "VmHWM:\t 3072 kB\nVmRSS:\t 1024 kB\n"),
            Some(expected)
        );
        assert_eq!(usage(stat, "State:\tZ (zombie)\n"), None);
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
