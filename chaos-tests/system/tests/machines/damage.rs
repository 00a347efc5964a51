//! Damages each file of a server outside its store. Every start has all data, or refuses and changes no file.

use crate::founding::{init, is_full_matrix, lan};
use std::fs;
use test_harness::paths;
use test_harness::{Machine, wait};

const STARTS: usize = 3;
const APPROVAL: &str = "kubeadm:node-autoapprove-bootstrap";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Damage {
    Removed,
    Emptied,
    Cut,
    Flipped,
    Older,
}
use Damage::{Cut, Emptied, Flipped, Older, Removed};

const SAMPLE: [(&str, Damage); 12] = [
    ("ca.crt", Removed),
    ("ca.key", Older),
    ("store-ca.crt", Cut),
    ("sa.key", Removed),
    ("encryption.key", Removed),
    ("encryption.key", Flipped),
    ("encryption.key", Older),
    ("apiserver-store-client.crt", Flipped),
    ("apiserver.key", Older),
    ("server.yaml", Emptied),
    ("store-members.json", Flipped),
    ("trireme-keys.json", Cut),
];

#[test]
fn a_damaged_server_has_all_data_or_refuses_and_changes_nothing() {
    let lan = lan();
    let mut server = lan.machine(1);
    // These stand for the keys before a rotation.
    server.trireme("keys --pki /var/backups/older --address 10.77.0.1");
    init(&mut server, "--no-node --name m1");
    server.kubectl("create secret generic kept --from-literal=key=value");
    server.kubectl(&format!("delete clusterrolebinding {APPROVAL}"));
    server.run("cp", &["/etc/trireme/admin.conf", "/var/backups"]);
    wait("the list of members", || {
        let members = fs::read_to_string(server.path("/etc/trireme/store-members.json")).unwrap_or_default();
        members.contains(":2379").then_some(()).ok_or(members)
    });
    server.stop();
    server.run("cp", &["-a", "/etc/trireme", "/var/backups"]);

    let script = "find /etc/trireme /var/lib/trireme-server/trireme-keys.json /var/lib/trireme-server/history -type f -size +0 | sort";
    let mut cases = 0;
    let mut refused = 0;
    for file in server.run("sh", &["-c", script]).lines() {
        let name = file.rsplit('/').next().expect("a name");
        // The server may have dropped a file of its history meanwhile.
        let Ok(intact) = fs::read(server.path(file)) else {
            continue;
        };
        for damage in [Removed, Emptied, Cut, Flipped, Older] {
            if (is_full_matrix() || SAMPLE.contains(&(name, damage))) && apply(&server, file, &intact, damage)
            {
                println!("{file}: {damage:?}");
                refused += (0..STARTS).filter(|_| refuses_or_serves(&server, name)).count();
                cases += 1;
                // A start may have reissued the other half of a pair.
                server.run("cp", &["-a", "/var/backups/trireme", "/etc"]);
                fs::write(server.path(file), &intact).expect("repaired");
            }
        }
    }
    println!(
        "{cases} cases; {refused} of {} starts were refused",
        cases * STARTS
    );
    assert!(cases >= SAMPLE.len());
    nothing_lost_is_created_again(&server);

    // The remedy for a certificate works. Neither a start nor a token brings the deleted binding back.
    server.run(
        "rm",
        &["/etc/trireme/scheduler.crt", "/etc/trireme/scheduler.key"],
    );
    server.trireme("keys renew");
    server.start_until_ready("init");
    server.trireme("token create");
    assert_eq!(secret(&server), Ok(()));
    assert!(
        !server
            .kubectl("get clusterrolebindings -o name")
            .contains(APPROVAL)
    );
}

/// Without `server.yaml`, `init` takes the machine for a new one.
fn nothing_lost_is_created_again(server: &Machine) {
    let lost = ["/etc/trireme/server.yaml", "/etc/trireme/encryption.key"];
    server.run("mv", &[lost[0], lost[1], "/var/backups"]);
    let before = contents(server);
    for line in ["init --no-node", "keys --pki /etc/trireme --address 10.77.0.1"] {
        assert!(
            server.refuses(line).contains("encryption.key is missing"),
            "{line}"
        );
    }
    assert_eq!(contents(server), before);
    server.run("mv", &["/var/backups/encryption.key", lost[1]]);
    assert!(
        server
            .refuses("init --no-node")
            .contains("server.yaml is missing")
    );
    for line in [
        "init --no-node --server-data",
        "server --pki /etc/trireme --address 10.77.0.1 --data",
    ] {
        assert!(
            server
                .refuses(&format!("{line} /var/backups/unmounted"))
                .contains("holds no store"),
            "{line}"
        );
    }
    server.run("mv", &["/var/backups/server.yaml", lost[0]]);
}

/// Returns false if there is no older copy of the file.
fn apply(server: &Machine, file: &str, intact: &[u8], damage: Damage) -> bool {
    let path = server.path(file);
    let mut bytes = intact.to_vec();
    let middle = intact.len() / 2;
    match damage {
        Removed => {
            fs::remove_file(path).expect("removed");
            return true;
        }
        Emptied => bytes.clear(),
        Cut => bytes.truncate(middle),
        // A digit stays a digit, so that hexadecimal, Base64 and JSON stay well-formed.
        Flipped => bytes[middle + intact[middle..].iter().position(u8::is_ascii_digit).unwrap_or(0)] ^= 1,
        Older => match fs::read(
            server
                .path("/var/backups/older")
                .join(path.file_name().expect("a name")),
        ) {
            Ok(older) => bytes = older,
            Err(_) => return false,
        },
    }
    fs::write(path, bytes).expect("damaged");
    true
}

/// Starts the server once. Returns whether it has refused, which it must do with the name of the
/// damaged file.
fn refuses_or_serves(server: &Machine, name: &str) -> bool {
    let before = contents(server);
    let log = server.path("/var/log/start");
    let mut command = server.command(
        paths::trireme(),
        &["server", "--config", "/etc/trireme/server.yaml"],
    );
    let mut process = command
        .stderr(fs::File::create(&log).expect("a log"))
        .spawn()
        .expect("started");
    let said = || fs::read_to_string(&log).expect("a log");
    let mut has_ended = false;
    wait("a refusal or the Secret", || {
        has_ended = process.try_wait().expect("a status").is_some();
        if has_ended {
            Ok(())
        } else {
            secret(server).map_err(|error| error + &said())
        }
    });
    process.kill().expect("ended");
    let status = process.wait().expect("a status");
    if has_ended {
        assert!(!status.success() && said().contains(name), "{}", said());
        assert_eq!(contents(server), before, "{}", said());
    }
    has_ended
}

fn secret(server: &Machine) -> Result<(), String> {
    let get = [
        "--kubeconfig=/var/backups/admin.conf",
        "--request-timeout=30s",
        "get",
        "--raw=/api/v1/namespaces/default/secrets/kept",
    ];
    let output = server.output("kubectl", &get);
    let is_intact = String::from_utf8_lossy(&output.stdout).contains("dmFsdWU=");
    is_intact.then_some(()).ok_or_else(|| format!("{output:?}"))
}

/// Lists all files with their inodes, sizes and times of change.
fn contents(server: &Machine) -> String {
    server.run(
        "sh",
        &[
            "-c",
            r"find /etc/trireme /var/lib/trireme-server -type f -printf '%p %i %s %C@\n' | sort",
        ],
    )
}
