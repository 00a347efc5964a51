//! Clocks that are wrong by months, and machines that were off for more than a year.

use crate::founding::lan;
use test_harness::{Clock, Lan, Machine, wait};

const SERVER: &str = "run server --config /etc/trireme/server.yaml";
const AGENT: &str = "run agent --config /etc/trireme/agent.yaml";
const CLIENT: &str = "/var/lib/trireme-agent/pki/kubelet-client.pem";
const SERVING: &str = "/var/lib/trireme-agent/pki/kubelet-server.pem";

/// Sets up a server and a worker, whose common clock is off by `days`.
fn found(lan: &Lan, days: i64, flags: &str) -> (Machine, Machine, Clock) {
    let mut server = lan.machine(1);
    let mut worker = lan.machine(2);
    let clock = Clock::new(&server);
    clock.shift_days(days);
    clock.start(&mut server, &format!("init --no-node{flags}"));
    let join = server.says("trireme join", 1);
    server.wait_until_ready();
    clock.start(&mut worker, &format!("join {join}"));
    worker.wait_until_ready();
    (server, worker, clock)
}

/// Switches both machines off, and boots them with the host's clock.
fn reboot(server: &mut Machine, worker: &mut Machine) {
    worker.kill();
    server.kill();
    server.start(SERVER);
    worker.start(AGENT);
}

/// Waits until the worker renews its Lease with the host's clock, and the server accepts its serving certificate.
fn works(server: &Machine, worker: &Machine) {
    let name = worker.name();
    let renewal = format!("-n kube-node-lease get lease {name} -o jsonpath={{.spec.renewTime}}");
    let before = server.kubectl_until(&renewal, |_| true);
    server.kubectl_until(&renewal, |time| {
        let today = test_harness::run("date", &["-u", "+%F"]);
        time != before && time.starts_with(today.trim())
    });
    server.kubectl_until(&format!("get --raw /api/v1/nodes/{name}/proxy/healthz"), |_| true);
}

/// Waits until a certificate on the machine is valid by the host's clock.
fn becomes_valid(machine: &Machine, file: &str) {
    wait(file, || {
        let output = machine.output("openssl", &["verify", "-CAfile", "/etc/trireme/ca.crt", file]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
}

#[test]
fn a_boot_with_a_clock_that_is_ahead_leaves_no_trace() {
    let lan = lan();
    let mut server = lan.machine(1);
    let clock = Clock::new(&server);
    server.start_until_ready("init --no-node");
    server.kill();
    clock.shift_days(300);
    clock.start(&mut server, SERVER);
    server.logs("renewed the certificates");
    server.kill();
    server.start(SERVER);
    server.kubectl_until("get --raw /readyz", |said| said == "ok");
}

#[test]
fn a_worker_returns_by_itself_after_more_than_a_year() {
    let lan = lan();
    let (mut server, mut worker, _clock) = found(&lan, -400, "");
    worker.run("cp", &[CLIENT, "/var/log/expired.pem"]);
    reboot(&mut server, &mut worker);
    works(&server, &worker);

    // The expired certificate has had its successor.
    let url = format!(
        "https://{}:6443/apis/certificates.k8s.io/v1/certificatesigningrequests/a",
        server.address
    );
    let said = worker.run("curl", &["-sk", "--cert", "/var/log/expired.pem", &url]);
    assert!(said.contains("has had another certificate since"), "{said}");
}

#[test]
fn slowly_a_hardened_cluster_names_the_expiry_and_takes_a_new_token() {
    let lan = lan();
    let (mut server, mut worker, _clock) = found(&lan, -400, " --hardened");
    reboot(&mut server, &mut worker);
    worker.logs("this cluster doesn't renew such a certificate");
    let said = worker.refuses("doctor");
    assert!(
        said.contains("kubelet-client.pem expired at") && said.contains("trireme token create"),
        "{said}"
    );
    wait("a diagnosis", || {
        let (_, said) = server.attempt(&format!(
            "why node/{} --kubeconfig /etc/trireme/admin.conf",
            worker.name()
        ));
        said.contains("its certificate expired").then_some(()).ok_or(said)
    });
    worker.stop();
    let token = server.trireme("token create");
    worker.start_until_ready(&format!("join {} --token {}", server.address, token.trim()));
    works(&server, &worker);
}

#[test]
fn slowly_a_cluster_that_is_founded_ahead_recovers_while_it_runs() {
    let lan = lan();
    let (mut server, mut worker, clock) = found(&lan, 300, "");
    clock.trireme(&server, "keys revoke --user kubernetes-admin");
    clock.shift_days(0);
    for file in [CLIENT, SERVING] {
        becomes_valid(&worker, file);
    }
    works(&server, &worker);
    reboot(&mut server, &mut worker);
    works(&server, &worker);
}

#[test]
fn slowly_a_worker_with_certificates_from_the_future_returns_and_can_be_revoked() {
    let lan = lan();
    let (mut server, mut worker, clock) = found(&lan, 300, " --hardened");
    worker.run("cp", &[CLIENT, "/var/log/early.pem"]);
    reboot(&mut server, &mut worker);
    works(&server, &worker);
    server.trireme(&format!("remove {} --force", worker.name()));

    // The first certificate stays revoked when its time has come.
    server.kill();
    clock.start(&mut server, SERVER);
    let url = format!("https://{}:6443/api", server.address);
    wait("a refusal", || {
        let said = worker
            .output("curl", &["-sk", "--cert", "/var/log/early.pem", &url])
            .stdout;
        let said = String::from_utf8_lossy(&said).into_owned();
        said.contains("has been revoked").then_some(()).ok_or(said)
    });
}
