//! Certificates, authorities and keys, replaced while a cluster works.

use crate::founding::{first_answer, init, lan, tell};
use std::time::{Duration, Instant};
use test_harness::clients::Clients;
use test_harness::{Machine, wait};

/// Error messages of kubectl when no server answers. With a single server, all clients have to wait while it
/// restarts.
const AWAY: [&str; 4] = ["refused", "EOF", "reset", "ServiceUnavailable"];

#[test]
fn certificates_and_authorities_are_replaced_while_the_cluster_works() {
    let lan = lan();
    let mut server = lan.machine(1);
    let tokens = init(&mut server, "--no-node --endpoint api.example.com");
    let mut node = lan.machine(2);
    node.start(&format!("join {} --token {}", server.address, tokens.node));
    node.says("ready", 1);
    server.kubectl("create deployment hello --image=trireme/hello:1");
    certificates_are_renewed_on_demand(&server);
    first_answer(&server, "hello");
    let secret = "apiVersion: v1\nkind: Secret\nmetadata:\n  name: forever\n  annotations:\n    \
                  kubernetes.io/service-account.name: default\ntype: kubernetes.io/service-account-token\n";
    std::fs::write(server.path("/etc/trireme/secret.yaml"), secret).expect("written");
    server.kubectl("create -f /etc/trireme/secret.yaml");
    let token = "get secret forever -o jsonpath={.data.token}";
    let old_token = server.kubectl_until(token, |token| !token.is_empty());
    server.kubectl("create secret generic kept --from-literal=key=value");
    let old_ca = read(&server, "ca.crt");
    let old_admin = read(&server, "admin.conf");
    let bearer = format!(
        "Authorization: Bearer {}",
        server.kubectl("create token default").trim()
    );
    let status_with_old_token = || {
        let flags = ["-sk", "-o", "/dev/null", "-w", "%{http_code}", "-H", &bearer];
        server.run("curl", &[&flags[..], &["https://127.0.0.1:6443/api"]].concat())
    };
    assert_eq!(status_with_old_token(), "200");
    let old_encryption = read(&server, "encryption.key");
    let passphrase = server.trireme("backup key");
    let front_proxy = "get configmap extension-apiserver-authentication -n kube-system -o jsonpath={.data.requestheader-client-ca-file}";
    let old_front_proxy = server.kubectl_until(front_proxy, |ca| !ca.is_empty());

    let began = Instant::now();
    let writer = Clients::writing(server.kubectl_command(""), 1, Duration::from_millis(300));
    let said = server.trireme("keys rotate --token-grace 1s");
    let written = writer.stop();
    println!("{said}");
    assert!(
        said.contains("giving pods 1 s to read their new tokens"),
        "{said}"
    );
    tell("one server and one node have new keys after", began);
    written.assert_none_lost(&server.config_maps());
    for said in &written.failed {
        assert!(AWAY.iter().any(|away| said.contains(away)), "{said}");
    }

    let ca = read(&server, "ca.crt");
    assert_eq!(ca.matches("BEGIN").count(), 1);
    assert_ne!(ca, old_ca);
    assert_eq!(read(&node, "ca.crt").trim(), ca.trim());
    server.kubectl_until(front_proxy, |ca| {
        ca.matches("BEGIN").count() == 1 && ca.trim() != old_front_proxy.trim()
    });
    // The server has no other key to read it with.
    let encryption = read(&server, "encryption.key");
    assert_eq!(encryption.split_whitespace().count(), 1);
    assert_ne!(encryption.trim(), old_encryption.trim());
    assert_eq!(
        server.kubectl("get secret kept -o jsonpath={.data.key}"),
        "dmFsdWU="
    );
    // Settings that can't be decrypted would be refused.
    server.trireme("backup schedule --keep 3");
    assert_eq!(server.trireme("backup key"), passphrase);
    // The old administrator is nobody any more.
    std::fs::write(server.path("/etc/trireme/old.conf"), old_admin).expect("written");
    let refused = server.output(
        "kubectl",
        &["--kubeconfig", "/etc/trireme/old.conf", "get", "nodes"],
    );
    assert!(!refused.status.success());
    assert_eq!(status_with_old_token(), "401");
    server.kubectl_until(token, |token| !token.is_empty() && token != old_token);

    // Everybody still works with everybody: the node runs a new pod, and the server reaches it there.
    server.kubectl("create deployment later --image=trireme/hello:1");
    first_answer(&server, "later");
    server.kubectl_until("logs deployment/later", |_| true);
    let token = server.trireme("token create").trim().to_owned();
    let mut late = lan.machine(3);
    late.start(&format!("join {} --token {token}", server.address));
    late.says("ready", 1);
}

fn read(machine: &Machine, name: &str) -> String {
    std::fs::read_to_string(machine.path(&format!("/etc/trireme/{name}"))).expect(name)
}

fn certificates_are_renewed_on_demand(server: &Machine) {
    let serial = |server: &Machine| {
        let line =
            "openssl s_client -connect 127.0.0.1:6443 </dev/null 2>/dev/null | openssl x509 -noout -serial";
        server.run("sh", &["-c", line])
    };
    let before = serial(server);
    let admin = read(server, "admin.conf");
    let said = server.trireme("keys renew");
    assert!(said.contains("apiserver") && said.contains("admin"), "{said}");
    wait("the new certificate", || {
        if serial(server) == before {
            Err("it shows the old one".to_owned())
        } else {
            Ok(())
        }
    });
    assert_ne!(read(server, "admin.conf"), admin);
    server.kubectl("create configmap after");
    let names = server.run(
        "openssl",
        &[
            "x509",
            "-in",
            "/etc/trireme/apiserver.crt",
            "-noout",
            "-ext",
            "subjectAltName",
        ],
    );
    assert!(names.contains("api.example.com"), "{names}");
    let listed = server.trireme("keys list");
    for name in ["store-member", "ca", "store-ca"] {
        assert!(listed.contains(&format!("\n{name} ")), "{listed}");
    }
}
