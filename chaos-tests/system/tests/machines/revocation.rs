//! Revoked certificates and removed workers. `stacked.rs` covers a removed server.

use crate::founding::{init, lan};
use test_harness::{Machine, wait};

const REVOKED: &str = "the client certificate has been revoked";

/// Waits until the agent of a machine has been refused.
pub fn is_refused(machine: &Machine) {
    machine.logs(REVOKED);
}

#[test]
fn a_removed_worker_stays_out_and_a_revoked_administrator_gets_a_new_certificate() {
    let lan = lan();
    let mut server = lan.machine(1);
    let mut worker = lan.machine(2);
    let tokens = init(&mut server, "--no-node");
    let join = format!("join {} --token {}", server.address, tokens.node);
    worker.start_until_ready(&join);
    let name = worker.name().to_owned();

    // A user's certificate as OpenSSL makes it.
    let issue = "cd /var/log && openssl req -new -newkey rsa:2048 -nodes -keyout ann.key -subj /CN=ann | \
                 openssl x509 -req -CA /etc/trireme/ca.crt -CAkey /etc/trireme/ca.key -set_serial 0x0A1B -out ann.crt";
    server.run("sh", &["-c", issue]);
    let ann_gets = |words: &str| {
        let line = "curl -sk --cert /var/log/ann.crt --key /var/log/ann.key https://127.0.0.1:6443/api";
        wait(words, || {
            let said = server.run("sh", &["-c", line]);
            said.contains(words).then_some(()).ok_or(said)
        });
    };
    for selection in ["--serial 0A1B", "--certificate /var/log/ann.crt", "--user ann"] {
        server.trireme(&format!("keys revoke {selection} --reason stolen"));
        ann_gets(REVOKED);
        assert_eq!(server.trireme("keys revoked").matches("stolen").count(), 1);
        server.trireme(&format!("keys unrevoke {selection}"));
        ann_gets("APIVersions");
    }
    for (line, words) in [
        (
            "keys revoke --user system:kube-scheduler",
            "a part of the cluster",
        ),
        (
            "keys revoke --user system:serviceaccount:a:b",
            "kubectl delete serviceaccount b --namespace a",
        ),
        ("keys revoke --certificate /etc/trireme/ca.crt", "keys rotate"),
        (format!("remove {}", server.name()).as_str(), "is a server"),
        (format!("remove {name}").as_str(), "still running"),
    ] {
        let refusal = server.refuses(line);
        assert!(refusal.contains(words), "{line}: {refusal}");
    }

    // Agents let `system:masters` in without asking an API server.
    server.run(
        "sh",
        &["-c", &issue.replace("/CN=ann", "/CN=bob/O=system:masters")],
    );
    let bob_gets = |code: &str| {
        let certificate = "--cert /var/log/ann.crt --key /var/log/ann.key";
        let line = format!(
            "curl -sk -o /dev/null -w %{{http_code}} {certificate} https://{}:10250/pods",
            worker.address
        );
        wait(code, || {
            let said = server.run("sh", &["-c", &line]);
            (said == code).then_some(()).ok_or(said)
        });
    };
    bob_gets("200");
    server.trireme("keys revoke --user bob");
    bob_gets("401");

    server.run("cp", &["/etc/trireme/admin.conf", "/var/log/old.conf"]);
    server.trireme("keys revoke --certificate /var/log/old.conf");
    wait("a refused kubeconfig", || {
        let output = server.output(
            "kubectl",
            &["--kubeconfig=/var/log/old.conf", "get", "--raw=/api"],
        );
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        said.contains(REVOKED).then_some(()).ok_or(said)
    });

    server.trireme(&format!("remove {name} --force"));
    is_refused(&worker);
    assert_eq!(server.kubectl("get nodes -o name"), "");
    worker.kill();
    assert!(worker.refuses(&join).contains("run `trireme leave"));
    worker.trireme("leave");
    worker.start_until_ready(&join);
    assert!(server.kubectl("get nodes -o name").contains(&name));
}
