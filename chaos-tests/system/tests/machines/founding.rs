//! Creates a cluster from several machines, as most tests here do first.

use std::time::Instant;
use test_harness::paths;
use test_harness::{Lan, Machine, wait};

/// A switch without machines.
pub fn lan() -> Lan {
    Lan::new(paths::trireme())
}

/// Tokens as `trireme init` prints them.
pub struct Tokens {
    pub node: String,
    pub server: String,
}

/// `trireme init` with these flags; waits until it is ready.
pub fn init(machine: &mut Machine, flags: &str) -> Tokens {
    machine.start(format!("init {flags}").trim());
    machine.says("ready", 1);
    // The first line is for nodes, the second for servers.
    let mut token = |line| {
        let line = machine.says("trireme join", line);
        line.rsplit(' ').next().expect("a token").to_owned()
    };
    Tokens {
        node: token(1),
        server: token(2),
    }
}

/// Three servers and two workers, numbered from 1, with a command each.
pub fn five_machines(lan: &Lan, flags: &str) -> Vec<Machine> {
    let mut machines: Vec<Machine> = (1..=5).map(|number| lan.machine(number)).collect();
    let tokens = init(&mut machines[0], flags);
    let first = machines[0].address.clone();
    for machine in &mut machines[1..3] {
        machine.start(&format!("join {first} --server --token {}", tokens.server));
    }
    for machine in &mut machines[3..] {
        machine.start(&format!("join {first} --token {}", tokens.node));
    }
    for machine in &mut machines[1..] {
        machine.says("ready", 1);
    }
    machines
}

/// Waits until a pod of this Deployment answers to a machine of the cluster.
pub fn first_answer(server: &Machine, name: &str) {
    let pods = format!("get pods -l app={name} -o jsonpath={{.items[0].status.podIP}}");
    let address = server.kubectl_until(&pods, |address| address.starts_with("10."));
    let node = format!("get pods -l app={name} -o jsonpath={{.items[0].spec.nodeName}}");
    let node = server.kubectl(&node);
    wait(&format!("a pod on {node} at {address}"), || {
        let output = server.output("curl", &["-s", "-m", "2", &format!("http://{address}/")]);
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        if said.contains("hello") || said.contains("Hello") {
            Ok(())
        } else {
            Err(said)
        }
    });
}

/// Says how long something took; figures are quoted, never asserted.
pub fn tell(what: &str, since: Instant) {
    println!("{what}: {:.1} s", since.elapsed().as_secs_f64());
}

/// Waits until `trireme status` with these flags exits with `code` and prints all `texts`.
/// Gives what it printed.
pub fn status_says(server: &Machine, flags: &[&str], code: i32, texts: &[&str]) -> String {
    let mut said = String::new();
    wait(&format!("status {code} with {texts:?}"), || {
        let output = server.output(server.program(), &[&["status"], flags].concat());
        said = String::from_utf8_lossy(&output.stdout).into_owned();
        let is_as_wanted = output.status.code() == Some(code) && texts.iter().all(|text| said.contains(text));
        is_as_wanted.then_some(()).ok_or_else(|| said.clone())
    });
    println!("{said}");
    said
}

/// Whether to run whole matrices instead of fixed samples.
pub fn is_full_matrix() -> bool {
    std::env::var("TRIREME_FULL_MATRIX").is_ok_and(|value| value == "1")
}
