//! Runs the commands in `docs/operations.md`, `docs/backups.md` and `docs/recovery.md` as they are written
//! there. Only placeholders are filled in. These machines have no systemd, so a signal stands for
//! `systemctl stop`, and the tests are root without `sudo`.

use crate::founding::{init, lan};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use test_harness::pages::{Reader, commands};
use test_harness::{Lan, Machine, wait};

/// The names on the page, with the last byte of their address.
const MACHINES: [(&str, u8); 5] = [("m1", 1), ("m2", 2), ("m3", 3), ("w1", 4), ("w2", 5)];

struct Cluster {
    machines: BTreeMap<String, Machine>,
    reader: Reader,
    /// Dropped after its machines.
    lan: Lan,
}

impl Cluster {
    fn types(&mut self, name: &str, command: &str) {
        println!("{name}$ sudo {command}");
        let machine = self.machines.entry(name.to_owned()).or_insert_with(|| {
            let (_, number) = MACHINES.iter().find(|(known, _)| *known == name).expect(name);
            let machine = self.lan.machine(*number);
            machine.resolves(&[("m1", "10.77.0.1")]);
            machine
        });
        let command = self.reader.fill_in(command).expect("known placeholders");
        match command.strip_prefix("trireme ") {
            Some("init") => {
                let tokens = init(machine, "");
                self.reader.server_token = Some(tokens.server);
                self.reader.node_token = Some(tokens.node);
            }
            Some(line) if line.starts_with("join ") || line.starts_with("backup restore ") => {
                machine.start_until_ready(line)
            }
            Some(line) => {
                let command = format!("{} {line}", machine.program());
                self.reader.type_on(machine, &command).expect("a success");
            }
            None if command == "systemctl stop trireme-server" => machine.stop(),
            None => println!("{}", machine.sh(&command)),
        }
    }

    fn machine(&mut self, name: &str) -> &mut Machine {
        self.machines.get_mut(name).expect(name)
    }

    fn follow(&mut self, page: &str, heading: &str) {
        let commands = commands(&format!("docs/{page}"), heading);
        let commands = commands
            .iter()
            .filter_map(|typed| Some((typed.machine.as_ref()?, typed.command.strip_prefix("sudo ")?)));
        let commands: Vec<_> = commands.into_iter().collect();
        assert!(!commands.is_empty(), "no commands below {heading:?}");
        for (machine, command) in commands {
            self.types(machine, command);
        }
    }
}

#[test]
fn the_pages_about_operations_and_recovery_can_be_followed() {
    let mut cluster = Cluster {
        lan: lan(),
        machines: BTreeMap::new(),
        reader: Reader::default(),
    };
    cluster.follow("operations.md", "Five machines, five commands");
    assert_eq!(cluster.machines.len(), 5);
    a_release_that_does_not_start_is_taken_back_and_stops_the_others(&mut cluster);
    let passphrase = cluster.machine("m1").path("/etc/trireme/passphrase");
    std::fs::write(passphrase, "a passphrase").expect("written");
    cluster.follow("backups.md", "Saving the passphrase");
    cluster.follow("backups.md", "Taking a backup now");
    cluster.follow("backups.md", "Changing the schedule");
    cluster.machine("m1").kubectl("create configmap after-backup");
    let refusal = cluster.machine("m1").refuses("server reset-quorum");
    assert!(refusal.contains("still has a quorum"), "{refusal}");

    // The majority of the servers is lost.
    for name in ["m2", "m3"] {
        cluster.machine(name).kill();
    }
    let save = "backup save /var/log/stale --key-file /etc/trireme/passphrase";
    let refusal = cluster.machine("m1").refuses(save);
    assert!(refusal.contains("--allow-stale"), "{refusal}");
    cluster.follow("recovery.md", "A lost quorum");
    cluster.machine("m1").start_until_ready("init");
    cluster.machine("m1").kubectl("get configmap after-backup");
    let reset = revision(cluster.machine("m1"));
    // Together, they are a majority of the former cluster.
    for name in ["m2", "m3"] {
        cluster.machine(name).start("join m1 --server");
    }
    for name in ["m2", "m3"] {
        stops(cluster.machine(name));
        cluster.machine(name).kill();
    }
    let token = cluster.machine("m1").trireme("token create --server");
    cluster.reader.server_token = Some(token.trim().to_owned());
    cluster.follow("recovery.md", "The former servers");
    cluster.machine("m2").kubectl("get configmap after-backup");

    // The backup is older than the first recovery, and the second server runs.
    cluster.follow("recovery.md", "Restoring a backup");
    let log = cluster.machine("m2").log();
    wait("the second server stops again", || {
        let said = std::fs::read_to_string(&log).unwrap_or_default();
        (said.matches(STOPPED).count() == 2).then_some(()).ok_or(said)
    });
    let gone = cluster.machine("m3").name().to_owned();
    let server = cluster.machine("m1");
    assert!(revision(server) > reset);
    assert_eq!(
        server.kubectl("get configmap after-backup --ignore-not-found"),
        ""
    );
    // The workers have been running all the time.
    server.kubectl("create deployment hello --image=trireme/hello:1 --replicas=2");
    server.kubectl("rollout status deployment/hello --timeout=150s");
    // Of the third server, only the Node is left.
    let get_node = format!("get node {gone} --ignore-not-found");
    server.kubectl_until(&get_node, |node| node.contains("NotReady"));
    let said = server.trireme(&format!("remove --server {gone}"));
    assert!(said.contains("are revoked"), "{said}");
    assert_eq!(server.kubectl(&get_node), "");
}

/// What a server logs when it has found the recovered cluster.
const STOPPED: &str = "the cluster was recovered without this member";

fn stops(server: &Machine) {
    server.logs(STOPPED);
    server.logs("it is not started again");
}

fn revision(server: &Machine) -> u64 {
    let version = server.kubectl("create configmap now -o jsonpath={.metadata.resourceVersion}");
    server.kubectl("delete configmap now");
    version.parse().expect("a revision")
}

fn a_release_that_does_not_start_is_taken_back_and_stops_the_others(cluster: &mut Cluster) {
    let directory = tempfile::tempdir().expect("a folder");
    let broken = directory.path().join("broken");
    let script = "#!/bin/sh\n[ \"$1\" = --version ] && exec echo trireme 9.9.9\necho a library is missing >&2\nexit 1\n";
    std::fs::write(&broken, script).expect("written");
    std::fs::set_permissions(&broken, std::fs::Permissions::from_mode(0o755)).expect("changed");
    let upgrade = format!("upgrade --binary {}", broken.display());
    let said = cluster.machine("m1").refuses(&upgrade);
    assert!(
        said.contains("a library is missing") && said.contains("runs the previous release again"),
        "{said}"
    );
    cluster.machine("m1").kubectl("get --raw /readyz");
    for name in ["m2", "w1"] {
        let said = cluster.machine(name).refuses(&upgrade);
        assert!(said.contains("this release has failed on"), "{name}: {said}");
    }
}
