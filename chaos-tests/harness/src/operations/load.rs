//! Continuous writes with stock `kubectl` through `trireme balancer`.

use crate::machine::NO_COLLECTION;
use crate::{Machine, wait};
use parking_lot::{Mutex, MutexGuard};
use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Number of concurrent writers.
const WRITERS: usize = 2;
/// Address of the balancer on the operator's machine.
const BALANCER: &str = "https://127.0.0.1:6443";

/// Statistics of the writes during one task.
#[derive(Debug, Default, Clone)]
pub struct Lap {
    pub written: usize,
    pub failed: Vec<String>,
    /// The longest time between two acknowledged writes.
    pub gap: Duration,
}

struct Notes {
    lap: Lap,
    last: Instant,
    names: Vec<String>,
}

pub struct Load {
    notes: Arc<Mutex<Notes>>,
    over: Arc<AtomicBool>,
    writers: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts to write from `operator`, a machine outside of the cluster. `kubeconfig` is the server's own
    /// file, which is replaced together with the server's certificates. Each writer pauses after each write.
    ///
    /// # Panics
    /// When the balancer doesn't become ready.
    pub fn start(operator: &mut Machine, kubeconfig: &Path, pause: Duration) -> Self {
        let file = kubeconfig.to_str().expect("a plain path");
        operator.start(&format!("balancer --kubeconfig {file}"));
        let options = [
            "--kubeconfig",
            file,
            "--server",
            BALANCER,
            "--cache-dir",
            "/var/log/kubectl",
        ];
        let kubectl = Kubectl::new(&operator.command("kubectl", &options));
        wait("the balancer", || kubectl.run(&["get", "namespaces"]));
        let notes = Arc::new(Mutex::new(Notes {
            lap: Lap::default(),
            last: Instant::now(),
            names: Vec::new(),
        }));
        let over = Arc::new(AtomicBool::new(false));
        let writer = |writer| {
            let kubectl = kubectl.clone();
            let notes = Arc::clone(&notes);
            let over = Arc::clone(&over);
            std::thread::spawn(move || {
                let mut number = 0;
                while !over.load(Ordering::Relaxed) {
                    let name = format!("load-{writer}-{number}");
                    let answer = kubectl.run(&["create", "configmap", &name]);
                    note(&notes, name, answer);
                    number += 1;
                    std::thread::sleep(pause);
                }
            })
        };
        Self {
            writers: (0..WRITERS).map(writer).collect(),
            notes,
            over,
        }
    }

    /// The writes since the last call.
    pub fn lap(&self) -> Lap {
        let mut notes = locked(&self.notes);
        let mut lap = std::mem::take(&mut notes.lap);
        lap.gap = lap.gap.max(notes.last.elapsed());
        lap
    }

    /// Stops writing. Returns the names of all acknowledged writes.
    ///
    /// # Panics
    /// When a writer has panicked.
    pub fn stop(self) -> Vec<String> {
        self.over.store(true, Ordering::Relaxed);
        for writer in self.writers {
            writer.join().expect("a writer");
        }
        std::mem::take(&mut locked(&self.notes).names)
    }
}

/// `kubectl` on the operator's machine.
#[derive(Clone)]
struct Kubectl(Vec<OsString>);

impl Kubectl {
    fn new(command: &Command) -> Self {
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        Self(words.map(OsString::from).collect())
    }

    fn run(&self, words: &[&str]) -> Result<(), String> {
        let mut command = Command::new(&self.0[0]);
        let output = command
            .args(&self.0[1..])
            .args(words)
            .envs([NO_COLLECTION])
            .stdin(Stdio::null())
            .output();
        let output = output.map_err(|error| error.to_string())?;
        if output.status.success() {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}

fn note(notes: &Mutex<Notes>, name: String, answer: Result<(), String>) {
    let mut notes = locked(notes);
    match answer {
        Ok(()) => {
            let gap = notes.last.elapsed();
            notes.last = Instant::now();
            notes.lap.gap = notes.lap.gap.max(gap);
            notes.lap.written += 1;
            notes.names.push(name);
        }
        Err(reason) => notes.lap.failed.push(format!("{name}: {reason}")),
    }
}

fn locked(notes: &Mutex<Notes>) -> MutexGuard<'_, Notes> {
    notes.lock()
}
