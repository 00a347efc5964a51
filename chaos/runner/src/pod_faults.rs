//! Faults of single pods. They act on the pod's processes and inside its network namespace, so neither the
//! pod nor its node has to cooperate.
//!
//! A pod is recorded before it gets a fault that lasts, so that `trireme fault heal` can end what
//! a killed run has left. The record is in `directory`, the cluster's run directory.

mod network;
mod pressure;
mod sandbox;

pub use network::Ranges;
pub(crate) use pressure::Pressure;
pub use sandbox::Sandbox;

use chaos_engine::PodEffect;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Hit {
    sandbox: Sandbox,
    fault: String,
}

/// When a pod is killed or paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Onset {
    Now,
    /// While it handles a request, if one comes soon. Most bugs need work that is half done.
    MidRequest,
}

/// Begins a fault. `ranges` is needed only for a partition. Returns why it can have no effect, if so.
pub fn begin(
    directory: &Path,
    sandbox: &Sandbox,
    effect: PodEffect,
    ranges: &Ranges,
    onset: Onset,
) -> anyhow::Result<Option<&'static str>> {
    if sandbox.processes().is_empty() {
        return Ok(Some("has no running container"));
    }
    let signal = |signal| {
        if onset == Onset::MidRequest {
            sandbox.stop_mid_request();
        }
        sandbox.signal(signal);
    };
    match effect {
        PodEffect::Kill => signal(Signal::KILL),
        PodEffect::Delete | PodEffect::Rollout | PodEffect::Cpu | PodEffect::Memory => {}
        PodEffect::Pause => {
            change(directory, |hits| hits.push(Hit::new(sandbox, effect)))?;
            signal(Signal::STOP);
        }
        // These rules would cut the whole node off.
        _ if !sandbox.has_own_network() => return Ok(Some("uses the network of its node")),
        _ => {
            change(directory, |hits| hits.push(Hit::new(sandbox, effect)))?;
            match network::begin(sandbox, effect, ranges) {
                Err(_) if !sandbox.exists() => return Ok(Some("has ended")),
                begun => begun?,
            }
        }
    }
    Ok(None)
}

/// Whether a fault of the network hasn't met a packet so far.
pub fn has_met_nothing(sandbox: &Sandbox, effect: PodEffect) -> bool {
    network::packets(sandbox, &name(effect)) == Some(0)
}

pub fn end(directory: &Path, sandbox: &Sandbox, effect: PodEffect) -> anyhow::Result<()> {
    let hit = Hit::new(sandbox, effect);
    if load(directory)?.contains(&hit) {
        hit.end()?;
        change(directory, |hits| hits.retain(|other| *other != hit))?;
    }
    Ok(())
}

pub fn end_all(directory: &Path) -> anyhow::Result<()> {
    let hits = load(directory)?;
    hits.iter().map(Hit::end).fold(Ok(()), Result::and)?;
    if hits.is_empty() {
        Ok(())
    } else {
        change(directory, Vec::clear)
    }
}

pub fn describe(directory: &Path) -> anyhow::Result<Vec<String>> {
    let hits = load(directory)?.into_iter().filter(|hit| hit.sandbox.exists());
    Ok(hits
        .map(|hit| format!("pod {} has the fault `{}`", hit.sandbox.name, hit.fault))
        .collect())
}

impl Hit {
    fn new(sandbox: &Sandbox, effect: PodEffect) -> Self {
        Self {
            sandbox: sandbox.clone(),
            fault: name(effect),
        }
    }

    fn end(&self) -> anyhow::Result<()> {
        if self.fault == name(PodEffect::Pause) {
            self.sandbox.signal(Signal::CONT);
            return Ok(());
        }
        // The namespace ends with its pod.
        network::end(&self.sandbox, &self.fault)
            .or_else(|error| if self.sandbox.exists() { Err(error) } else { Ok(()) })
    }
}

fn name(effect: PodEffect) -> String {
    let name = match effect {
        PodEffect::Kill => "kill",
        PodEffect::Delete => "restart",
        PodEffect::Pause => "pause",
        PodEffect::Cut => "cut",
        PodEffect::Partition => "partition",
        PodEffect::Delay(_) => network::DELAY,
        PodEffect::Loss(_) => "loss",
        PodEffect::Dns => "dns",
        PodEffect::Apart(peer) => return format!("partition_{peer}"),
        PodEffect::Rollout => "rollout",
        PodEffect::Cpu => "cpu",
        PodEffect::Memory => "memory",
    };
    name.to_owned()
}

pub fn file(directory: &Path) -> PathBuf {
    directory.join("pod-faults.json")
}

fn record(directory: &Path) -> disk::Checkpoint<Vec<Hit>> {
    disk::Checkpoint::new(file(directory), "run `trireme stop` and `trireme start`")
}

fn load(directory: &Path) -> anyhow::Result<Vec<Hit>> {
    Ok(record(directory).load()?.unwrap_or_default())
}

fn change(directory: &Path, edit: impl FnOnce(&mut Vec<Hit>)) -> anyhow::Result<()> {
    let mut hits = load(directory)?;
    edit(&mut hits);
    Ok(record(directory).save(&hits)?)
}
