//! Clients that repeat a request while a test changes the cluster.

use crate::host::{input, output};
use crate::wait::wait;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Numbers the requests of this process.
static REQUESTS: AtomicUsize = AtomicUsize::new(0);

/// A request that has succeeded.
#[derive(Clone, Debug)]
pub struct Request {
    pub name: String,
    pub began: Instant,
    pub ended: Instant,
}

/// What became of the requests, in the order of their ends. None is retried.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub acknowledged: Vec<Request>,
    pub failed: Vec<String>,
}

impl History {
    /// The acknowledged writes that aren't among `stored`.
    pub fn lost(&self, stored: &BTreeSet<String>) -> Vec<String> {
        let names = self.acknowledged.iter().map(|write| &write.name);
        names.filter(|name| !stored.contains(*name)).cloned().collect()
    }

    #[track_caller]
    pub fn assert_none_lost(&self, stored: &BTreeSet<String>) {
        assert!(!self.acknowledged.is_empty(), "no write was acknowledged");
        let lost = self.lost(stored);
        assert!(lost.is_empty(), "lost: {lost:?}");
    }

    /// Also prints how long the requests took.
    #[track_caller]
    pub fn assert_none_failed(&self) {
        let count = self.acknowledged.len();
        assert!(
            count > 0 && self.failed.is_empty(),
            "{count} requests succeeded, and these failed: {:?}",
            self.failed
        );
        let mut times: Vec<_> = self
            .acknowledged
            .iter()
            .map(|request| request.ended - request.began)
            .collect();
        times.sort();
        println!(
            "{count} requests: median {:.1?}, slowest {:.1?}",
            times[count / 2],
            times[count - 1]
        );
    }
}

/// They stop when this is dropped.
#[derive(Default)]
pub struct Clients {
    history: Arc<Mutex<History>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Starts `count` clients that each pause after a request. `request` gets a unique name.
    pub fn start(
        count: usize,
        pause: Duration,
        request: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        let mut clients = Self::default();
        let request = Arc::new(request);
        for _ in 0..count {
            let history = Arc::clone(&clients.history);
            let stop = Arc::clone(&clients.stop);
            let request = Arc::clone(&request);
            clients.threads.push(std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let name = format!("load-{}", REQUESTS.fetch_add(1, Ordering::Relaxed));
                    let began = Instant::now();
                    match request(&name) {
                        Ok(()) => history.lock().acknowledged.push(Request {
                            name,
                            began,
                            ended: Instant::now(),
                        }),
                        Err(reason) => history.lock().failed.push(reason),
                    }
                    std::thread::sleep(pause);
                }
            }));
        }
        clients
    }

    /// Starts clients that create ConfigMaps. `kubectl` is a command with only global flags.
    pub fn writing(kubectl: Command, count: usize, pause: Duration) -> Self {
        Self::start(count, pause, move |name| {
            let created = output(copy(&kubectl).args(["create", "configmap", name]));
            created.map(drop).map_err(|error| format!("{error:#}"))
        })
    }

    /// Starts a client that creates ConfigMaps much faster than kubectl. `curl` posts its standard input.
    pub fn posting(curl: Command, pause: Duration) -> Self {
        Self::start(1, pause, move |name| {
            let body = serde_json::json!({"metadata": {"name": name}}).to_string();
            let created = output(copy(&curl).stdin(input(body)));
            created.map(drop).map_err(|error| format!("{error:#}"))
        })
    }

    /// The requests so far.
    pub fn history(&self) -> History {
        self.history.lock().clone()
    }

    /// Waits until `count` further requests have succeeded.
    #[track_caller]
    pub fn wait_for(&self, count: usize) {
        let goal = self.history.lock().acknowledged.len() + count;
        wait("the clients make no progress", || {
            let history = self.history.lock();
            (history.acknowledged.len() >= goal)
                .then_some(())
                .ok_or_else(|| format!("{:?}", history.failed.last()))
        });
    }

    /// Waits for the requests that are under way.
    pub fn stop(mut self) -> History {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("a client doesn't panic");
        }
        self.history()
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The names of the ConfigMaps that `kubectl` lists.
pub fn config_maps(mut kubectl: Command) -> BTreeSet<String> {
    let rows = output(kubectl.args(["get", "configmaps", "--no-headers"])).expect("a list");
    let names = rows.lines().filter_map(|row| row.split(' ').next());
    names.map(str::to_owned).collect()
}

fn copy(original: &Command) -> Command {
    let mut command = Command::new(original.get_program());
    command.args(original.get_args());
    command.envs(
        original
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    if let Some(directory) = original.get_current_dir() {
        command.current_dir(directory);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::catch_unwind;

    #[test]
    fn a_failed_or_lost_write_is_noticed() {
        let has_failed = AtomicBool::new(false);
        let clients = Clients::start(2, Duration::from_millis(1), move |_| {
            has_failed
                .swap(true, Ordering::Relaxed)
                .then_some(())
                .ok_or("refused".to_owned())
        });
        clients.wait_for(2);
        let history = clients.stop();
        assert_eq!(history.failed, ["refused"]);
        assert!(catch_unwind(|| history.assert_none_failed()).is_err());
        let mut stored: BTreeSet<_> = history
            .acknowledged
            .iter()
            .map(|write| write.name.clone())
            .collect();
        history.assert_none_lost(&stored);
        stored.pop_first();
        assert!(catch_unwind(|| history.assert_none_lost(&stored)).is_err());
    }
}
