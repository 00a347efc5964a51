//! Upgrades three servers of the previous release one after the other.
//! They are started by hand, as the manual of that release describes. In between, both releases serve.

use super::report::Report;
use super::tasks::Work;
use crate::{Lan, Machine, run, wait};
use std::path::Path;
use std::time::Duration;

/// How many pods the controllers must maintain, whichever release leads.
/// There are no nodes, so they stay pending.
const REPLICAS: usize = 3;

/// Starts a cluster with the program `old` and upgrades it to `new`.
///
/// # Panics
/// When a command fails, or a server doesn't return what another one has written.
pub fn upgrade_from(old: &Path, new: &Path) -> Report {
    let lan = Lan::new(old);
    let mut servers = [1, 2, 3].map(|number| lan.machine(number));
    let addresses = servers.each_ref().map(|server| server.address.clone());
    let [first, others @ ..] = &servers;
    let all = addresses.join(" --address ");
    first.trireme(&format!("keys --pki /etc/trireme --address {all}"));
    for other in others {
        let from = first.path("/etc/trireme").join(".");
        let to = other.path("/etc/trireme");
        run("cp", &["-a", &from.to_string_lossy(), &to.to_string_lossy()]);
    }
    let members: String = (1..)
        .zip(&addresses)
        .map(|(number, address)| format!(" --member m{number}={address}"))
        .collect();
    let line = |number: usize, server: &Machine| {
        format!(
            "server --pki /etc/trireme --data /var/lib/trireme-server --address {} --name m{number}{members}",
            server.address
        )
    };
    for (number, server) in (1..).zip(&mut servers) {
        server.start(&line(number, server));
    }
    for server in &servers {
        ready(server);
    }
    ask(
        &servers[0],
        "create secret generic precious --from-literal=key=value",
    );
    ask(&servers[0], "create deployment kept --image=trireme/hello:1");

    let mut operator = lan.machine(99);
    operator.install(new);
    let mut work = Work::start(&mut operator, &servers[0], Duration::ZERO);
    for number in 1..=servers.len() {
        let server = &mut servers[number - 1];
        work.task(
            "upgrade a server of the previous release",
            "the same command with the new program",
            true,
            || {
                server.stop();
                server.install(new);
                server.start(&line(number, server));
                ready(server);
            },
        );
        work.task("both releases serve", "kubectl", true, || {
            serve_together(&servers, number);
        });
    }
    work.stop(&servers)
}

/// Checks that each server returns what the others write, and that the controllers work.
fn serve_together(servers: &[Machine], round: usize) {
    for (number, writer) in servers.iter().enumerate() {
        let name = format!("round-{round}-{number}");
        ask(
            writer,
            &format!("create secret generic {name} --from-literal=key=value"),
        );
        for reader in servers {
            for secret in [&name, "precious"] {
                let value = ask(reader, &format!("get secret {secret} -o jsonpath={{.data.key}}"));
                assert_eq!(value, "dmFsdWU=", "{secret} at {}", reader.address);
            }
        }
    }
    let replicas = REPLICAS + round;
    ask(
        &servers[0],
        &format!("scale deployment kept --replicas={replicas}"),
    );
    wait("the controllers", || {
        let pods = ask(&servers[0], "get pods -l app=kept -o name");
        match pods.lines().count() {
            count if count == replicas => Ok(()),
            count => Err(format!("{count} pods instead of {replicas}")),
        }
    });
}

fn ready(server: &Machine) {
    server.kubectl_until(&at(server, "get --raw /readyz"), |answer| answer.contains("ok"));
}

/// Runs `kubectl` against this server. The old release's kubeconfig always names the first one.
fn ask(server: &Machine, line: &str) -> String {
    server.kubectl(&at(server, line))
}

fn at(server: &Machine, line: &str) -> String {
    format!("--server https://{}:6443 {line}", server.address)
}
