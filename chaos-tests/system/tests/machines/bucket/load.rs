//! A client that creates 50 ConfigMaps a second, one after the other.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};
use test_harness::Machine;

/// A write that the server has acknowledged.
pub struct Write {
    pub name: String,
    pub at: Instant,
    latency: Duration,
}

pub struct Load {
    curl: Child,
    answers: Receiver<(Instant, String)>,
}

impl Load {
    /// Starts the client on `server`. The names of its objects begin with `prefix`.
    pub fn start(server: &Machine, prefix: &str) -> Self {
        let body = format!(r#"{{"metadata":{{"generateName":"{prefix}-"}}}}"#);
        let line = format!(
            "-oL curl -s --fail-early --rate 50/s --cacert /etc/trireme/ca.crt --cert /etc/trireme/admin.crt \
             --key /etc/trireme/admin.key -A test --json {body} -w ##%{{http_code}}##%{{time_total}}##\\n \
             https://127.0.0.1:6443/api/v1/namespaces/default/configmaps?n=[1-1000000]"
        );
        let mut command = server.command("stdbuf", &Vec::from_iter(line.split(' ')));
        let mut curl = command.stdout(Stdio::piped()).spawn().expect("curl");
        let lines = BufReader::new(curl.stdout.take().expect("a pipe")).lines();
        let (sender, answers) = channel();
        std::thread::spawn(move || {
            let mut answer = String::new();
            for line in lines.map_while(Result::ok) {
                answer.push_str(&line);
                if answer.ends_with("##")
                    && sender
                        .send((Instant::now(), std::mem::take(&mut answer)))
                        .is_err()
                {
                    break;
                }
            }
        });
        Self { curl, answers }
    }

    /// Waits for this many writes. None may fail.
    pub fn take(&self, count: usize) -> Vec<Write> {
        let next = |_| {
            let answer = self.answers.recv().expect("an answer");
            acknowledged(&answer).unwrap_or_else(|| panic!("a write has failed: {}", answer.1))
        };
        (0..count).map(next).collect()
    }

    /// Waits for all remaining answers, once the client's machine is gone.
    pub fn rest(&self) -> Vec<Write> {
        self.answers
            .iter()
            .map_while(|answer| acknowledged(&answer))
            .collect()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.curl.kill().expect("killed");
        self.curl.wait().expect("collected");
    }
}

fn acknowledged((at, answer): &(Instant, String)) -> Option<Write> {
    let [body, "201", seconds, ""] = Vec::from_iter(answer.split("##"))[..] else {
        return None;
    };
    let object: serde_json::Value = serde_json::from_str(body).ok()?;
    Some(Write {
        name: object["metadata"]["name"].as_str()?.to_owned(),
        at: *at,
        latency: Duration::from_secs_f64(seconds.parse().ok()?),
    })
}

/// Makes writes that must succeed, and says how long they took. Returns their names.
pub fn measure(server: &Machine, state: &str) -> Vec<String> {
    let writes = Load::start(server, state).take(500);
    let mut latencies = Vec::from_iter(writes.iter().map(|write| write.latency));
    latencies.sort();
    println!(
        "500 writes, bucket {state}: median {:.1?}, 99th percentile {:.1?}, slowest {:.1?}",
        latencies[250], latencies[494], latencies[499]
    );
    writes.into_iter().map(|write| write.name).collect()
}
