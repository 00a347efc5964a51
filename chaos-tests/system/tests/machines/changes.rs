//! Commands on machines that are set up already: `doctor`, other flags, other addresses, and `leave`.

use crate::founding::{first_answer, init, lan};
use serde_json::Value;
use test_harness::paths;
use test_harness::{Machine, wait};

const EXTERNAL: &str = "203.0.113.7";

#[test]
fn machines_change_their_addresses_and_leave_without_a_trace() {
    let lan = lan();
    let mut server = lan.machine(1);
    let mut worker = lan.machine(2);
    let before = traces(&worker);
    let tokens = init(&mut server, &format!("--external-address {EXTERNAL}"));
    worker.resolves(&[("m1", &server.address)]);
    let report = doctor(&worker, &["m1"], 0);
    assert_eq!(
        ["reachability", "clock", "mtu", "nft", "kernel"].map(|check| verdict(&report, check)),
        ["ok"; 5]
    );
    assert_eq!(verdict(&doctor(&worker, &["m1:1"], 4), "reachability"), "error");
    let refusal = worker.refuses(&format!("join m1 --token {} --address 10.77.0.99", tokens.node));
    assert!(refusal.contains("doesn't have the address"), "{refusal}");
    assert!(refusal.contains("--external-address"), "{refusal}");
    an_nft_that_rejects_the_rules_stops(&worker, &format!("join m1 --token {}", tokens.node));
    assert_eq!(traces(&worker), before);
    worker.start_until_ready(&format!("join m1 --token {}", tokens.node));
    let on_worker = format!(r#"--overrides={{"spec":{{"nodeName":"{}"}}}}"#, worker.name());
    server.kubectl(&format!(
        "run hello --image=trireme/hello:1 -l app=hello {on_worker}"
    ));
    first_answer(&server, "hello");
    let outsider = lan.machine(3);
    is_reached_through_nat(&server, &outsider);
    ipv6_is_refused(&outsider, &tokens.node);
    assert_eq!(verdict(&doctor(&server, &[], 0), "nodes"), "ok");
    server.trireme("why namespace/kube-public --kubeconfig /etc/trireme/admin.conf");

    // Refusals change nothing.
    let uids = "get nodes,pods -o jsonpath={.items[*].metadata.uid}";
    let objects = server.kubectl(uids);
    for line in ["leave", "leave --force"] {
        assert!(server.refuses(line).contains("the only copy"), "{line}");
    }
    let volume = worker.path("/var/lib/trireme-agent/volumes/pvc-1");
    std::fs::create_dir(&volume).expect("a volume");
    assert!(worker.refuses("leave").contains("volumes/pvc-1"));
    assert!(server.refuses("init").contains("already being run"));
    assert_eq!(server.kubectl(uids), objects);

    worker.move_to("10.77.0.12");
    let address = format!(
        "get node {} -o jsonpath={{.status.addresses[*].address}}",
        worker.name()
    );
    server.kubectl_until(&address, |addresses| addresses.contains("10.77.0.12"));
    server.kubectl_until("logs hello", |_| true);

    server.stop();
    server.move_to("10.77.0.11");
    assert!(server.refuses("leave").contains("the only copy"));
    assert!(server.refuses("init").contains("--address"));
    let refusal = server.refuses("init --address 10.77.0.11 --pod-cidr 10.1.0.0/16");
    assert!(refusal.contains("--pod-cidr differs"), "{refusal}");
    server.start_until_ready(
        "init --address 10.77.0.11 --endpoint api.example.com --external-address 203.0.113.8",
    );
    server.kubectl("--tls-server-name 203.0.113.8 get pod hello");
    let mut former = server.kubectl_command(&format!("--tls-server-name {EXTERNAL} get pod hello"));
    assert!(!former.output().expect("kubectl").status.success());
    let servers = server.trireme("server list");
    assert!(
        servers.contains("10.77.0.11 ") && !servers.contains("10.77.0.1 "),
        "{servers}"
    );
    server.kubectl("--tls-server-name api.example.com get pod hello");
    worker.stop();
    // A damaged CA is named, and the node's damaged certificate is replaced.
    let ca = "/etc/trireme/ca.crt";
    worker.run(
        "truncate",
        &["-s100", ca, "/var/lib/trireme-agent/pki/kubelet-client.pem"],
    );
    for line in ["join 10.77.0.11", "agent --config /etc/trireme/agent.yaml"] {
        assert!(worker.refuses(line).contains("ca.crt is damaged"), "{line}");
    }
    std::fs::copy(server.path(ca), worker.path(ca)).expect("copied");
    worker.start_until_ready(&format!("join 10.77.0.11 --token {}", tokens.node));

    // The worker still has its pod.
    worker.trireme("leave --keep-volumes");
    assert!(volume.exists());
    worker.wipe("/var/lib/trireme-agent");
    assert_eq!(traces(&worker), before);

    // A `leave` that was interrupted goes on without its cluster and without the flag.
    server.stop();
    let why = server.output(
        paths::trireme(),
        &["why", "--kubeconfig", "/etc/trireme/admin.conf"],
    );
    assert_eq!(why.status.code(), Some(4), "{why:?}");
    assert!(
        String::from_utf8_lossy(&why.stdout).contains("Requests to the API at"),
        "{why:?}"
    );
    std::fs::write(server.path("/etc/trireme/leave-unfinished"), "").expect("written");
    server.wipe("/var/lib/trireme-server");
    assert!(server.refuses("init").contains("was interrupted"));
    server.trireme("leave");
    assert_eq!(server.run("ls", &["-A", "/etc/trireme"]), "");
    server.trireme("leave");
}

/// The program reports a recent version, which must not count.
fn an_nft_that_rejects_the_rules_stops(machine: &Machine, line: &str) {
    const SCRIPT: &str = r#"d=$(mktemp -d); trap 'rm -r "$d"' EXIT
        printf '#!/bin/sh\n[ "$1" = -f ] || exec %s "$@"\necho Error: old >&2; exit 1\n' "$(command -v nft)" >"$d/nft"
        chmod +x "$d/nft"; PATH=$d:$PATH timeout 120 "$0" $1"#;
    let output = machine.output("sh", &["-ec", SCRIPT, paths::trireme(), line]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && said.contains("get a newer nft"),
        "{output:?}"
    );
}

/// The report of `trireme doctor`, as soon as it exits with `code`.
fn doctor(machine: &Machine, args: &[&str], code: i32) -> Value {
    let mut report = Value::Null;
    wait("the doctor's verdict", || {
        let output = machine.output(paths::trireme(), &[&["doctor", "-o", "json"], args].concat());
        report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        (output.status.code() == Some(code))
            .then_some(())
            .ok_or_else(|| report.to_string())
    });
    println!("{report}");
    report
}

fn verdict<'a>(report: &'a Value, check: &str) -> &'a str {
    let mut checks = report["checks"].as_array().expect("checks").iter();
    checks
        .find(|found| found["check"] == check)
        .and_then(|found| found["verdict"].as_str())
        .expect(check)
}

/// Everything that a node changes on its machine.
fn traces(machine: &Machine) -> String {
    let script = "find /etc/trireme /var/lib/trireme-agent /run/trireme-agent /var/lib/kubelet /var/log -mindepth 1; \
                  findmnt -rno TARGET | grep -E '^/(var/lib/(kubelet|trireme-agent)|run/trireme-agent)'; \
                  find /sys/fs/cgroup -maxdepth 2 -name \"trireme-$(hostname)\"; \
                  ip -brief link | cut -d' ' -f1; ip -4 route | grep -v eth0; ip -4 route | grep -e 10.160 -e 10.244; \
                  ip -4 address | grep 10.96; nft list tables | grep trireme; iptables-save | grep -i 'trireme\\|cni'; true";
    machine.run("sh", &["-c", script])
}

/// The client is no member of the cluster. It translates the address itself, so the server never sees it.
fn is_reached_through_nat(server: &Machine, client: &Machine) {
    let rules = format!(
        "add table ip cloud; add chain ip cloud out {{ type nat hook output priority -100; }}; \
         add rule ip cloud out ip daddr {EXTERNAL} dnat to {}",
        server.address
    );
    client.run("nft", &[&rules]);
    client.run("ip", &["route", "add", EXTERNAL, "via", &server.address]);
    let admin = "/var/log/admin.conf";
    std::fs::copy(server.path("/etc/trireme/admin.conf"), client.path(admin)).expect("a copy");
    let context = format!("--context=trireme@{EXTERNAL}");
    let external = "-o=jsonpath={.items[*].status.addresses[?(@.type=='ExternalIP')].address}";
    let said = client.run(
        "kubectl",
        &["--kubeconfig", admin, &context, "get", "nodes", external],
    );
    assert_eq!(said.trim(), EXTERNAL);

    // A server gets a load balancer only if no worker can serve it.
    let workers = "label nodes -l !node-role.kubernetes.io/control-plane";
    let excluded = "node.kubernetes.io/exclude-from-external-load-balancers";
    server.kubectl(&format!("{workers} {excluded}=true"));
    server.kubectl("expose pod hello --type=LoadBalancer --port=8080 --target-port=80");
    let published = "get service hello -o jsonpath={.status.loadBalancer.ingress[*].ip}";
    server.kubectl_until(published, |addresses| addresses.contains(EXTERNAL));
    wait("the load balancer behind NAT", || {
        let output = client.output("curl", &["-fsS", "-m", "2", &format!("http://{EXTERNAL}:8080/")]);
        let said = || String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or_else(said)
    });
    server.kubectl("delete service hello");
}

fn ipv6_is_refused(machine: &Machine, token: &str) {
    let join = format!("join 10.77.0.1 --wait 1h --token {token}");
    let refuses = |flags: &str, reason: &str| {
        let before = traces(machine);
        for command in ["init", &join] {
            let refusal = machine.refuses(&format!("{command}{flags}"));
            assert!(refusal.contains(reason), "{command}: {refusal}");
        }
        let report = doctor(machine, &flags.split_whitespace().collect::<Vec<_>>(), 4);
        assert!(report.to_string().contains(reason), "{report}");
        assert_eq!(traces(machine), before);
    };
    machine.run("ip", &["address", "add", "fd78::3/64", "dev", "eth0", "nodad"]);
    refuses(" --address fd78::3", "fd78::3 is an IPv6 address");
    machine.run("ip", &["-4", "address", "flush", "dev", "eth0"]);
    refuses("", "has only IPv6 addresses");
}
