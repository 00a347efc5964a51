//! Catches the signals that would otherwise terminate this process, such as while faults are active.

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub struct Interrupts {
    kinds: Vec<SignalKind>,
    signals: Vec<Signal>,
    has_come: bool,
}

impl Interrupts {
    pub fn catch() -> anyhow::Result<Self> {
        let mut kinds = vec![
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::quit(),
        ];
        // Under `nohup`, keep ignoring SIGHUP, so that the run continues without its terminal.
        kinds.extend((!ignores_hangup()).then(SignalKind::hangup));
        let signals: std::io::Result<Vec<Signal>> = kinds.iter().copied().map(signal).collect();
        Ok(Self {
            signals: signals.context("failed to install the signal handlers")?,
            kinds,
            has_come: false,
        })
    }

    pub async fn next(&mut self) -> SignalKind {
        let all = self.signals.iter_mut().map(|signal| Box::pin(signal.recv()));
        let (_, index, _) = futures::future::select_all(all).await;
        self.has_come = true;
        self.kinds[index]
    }

    /// Whether [`Self::next`] has ever returned.
    pub fn has_come(&self) -> bool {
        self.has_come
    }
}

/// Whether this process ignores SIGHUP, which is the lowest bit of the `SigIgn` mask (proc_pid_status(5)).
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}
