//! What `trireme init` sets up where systemd runs: its units start, restart, are upgraded and go.

use crate::founding::lan;
use test_harness::paths;
use test_harness::{Booted, wait};

const DATA: &str = "/var/lib/trireme-agent";

#[test]
fn systemd_looks_after_a_machine() {
    let lan = lan();
    let machine = lan.booted_machine(1, DATA);
    wait("systemd", || {
        let state = machine.output("systemctl is-system-running");
        let state = String::from_utf8_lossy(&state.stdout).trim().to_owned();
        if ["running", "degraded"].contains(&&*state) {
            Ok(())
        } else {
            Err(state)
        }
    });
    // The machine's own copy, which the upgrade replaces.
    machine.run(&format!("cp {} /usr/local/bin/trireme", paths::trireme()));
    // As on a real machine; systemd leaves this out in a container.
    machine.run("mount --make-rshared /");
    // The command returns, and the units keep running.
    let said = machine.run("trireme init");
    assert!(said.contains("ready"), "{said}");
    let units = "systemctl is-active trireme-server trireme-agent";
    assert_eq!(machine.run(units), "active\nactive\n");
    kubectl(&machine, "create deployment hello --image=trireme/hello:1");
    kubectl(&machine, "rollout status deployment/hello --timeout=120s");
    let container = "get pods -o jsonpath={.items[0].status.containerStatuses[0].containerID}";
    let before = kubectl(&machine, container);

    let pids = "systemctl show --property MainPID --value trireme-server trireme-agent";
    let first = machine.run(pids);
    let said = machine.run("trireme init");
    assert!(said.contains("nothing is restarted"), "{said}");
    assert_eq!(machine.run(pids), first);
    // A server that doesn't start with a flag goes back.
    let said = machine
        .output("trireme init --authentication-config /etc/hostname")
        .stderr;
    assert!(
        String::from_utf8_lossy(&said).contains("former settings again"),
        "{said:?}"
    );
    machine.run("! grep authentication-config /etc/trireme/server.yaml");
    let first = machine.run(pids);
    machine.run("systemctl restart trireme-agent");
    // The server's unit is as the first release with units wrote it.
    let unit = "/etc/systemd/system/trireme-server.service";
    let current = machine.run(&format!("cat {unit}"));
    machine.run(&format!(
        "sed -i -e 1d -e '/^Condition/d;/^StartLimit/d;/^OOM/d' -e 's/^After=.*/After=network-online.target/' {unit}"
    ));
    // The server has to notify systemd also if it refuses requests without credentials.
    machine.run("echo 'anonymous-auth: false' >> /etc/trireme/server.yaml");
    machine.run(&format!("strip -o /usr/local/bin/next {}", paths::trireme()));
    let said = machine.run("trireme upgrade --binary /usr/local/bin/next");
    assert!(said.contains("runs the new release"), "{said}");
    assert_eq!(machine.run(units), "active\nactive\n");
    let second = machine.run(pids);
    assert!(
        first
            .split_whitespace()
            .zip(second.split_whitespace())
            .all(|(a, b)| a != b),
        "{first}{second}"
    );
    assert_eq!(machine.run(&format!("cat {unit}")), current);
    machine.run("cmp /usr/local/bin/trireme /usr/local/bin/next");
    machine.run("test -e /usr/local/bin/trireme.previous");
    // The pod has noticed nothing of it.
    assert_eq!(kubectl(&machine, container), before);
    assert_eq!(
        kubectl(
            &machine,
            "get pods -o jsonpath={.items[0].status.containerStatuses[0].restartCount}"
        ),
        "0"
    );

    is_hardened_by_one_flag(&machine);

    // The package is removed and installed again.
    let scripts = paths::repository("deploy/packaging");
    machine.run(&format!(
        "sh {scripts}/prerm remove && sh {scripts}/postrm remove"
    ));
    assert_eq!(machine.output(units).stdout, b"inactive\ninactive\n");
    machine.run(&format!("sh {scripts}/postinst configure"));
    wait("the units after a new installation", || {
        let states = String::from_utf8_lossy(&machine.output(units).stdout).into_owned();
        (states == "active\nactive\n").then_some(()).ok_or(states)
    });

    // The pod still has its volumes.
    machine.run("trireme leave --delete-cluster");
    let left = machine.output(&format!(
        "systemctl list-unit-files --no-legend 'trireme*'; systemctl list-units --all --no-legend 'trireme*'; \
         ls /etc/trireme /var/log/pods /usr/local/bin/trireme.previous; \
         findmnt -rno TARGET | grep -E '{DATA}/|/run/trireme|/var/lib/kubelet'; \
         find /sys/fs/cgroup -name trireme-$(hostname); pgrep -l 'containerd|pause'"
    ));
    assert!(
        left.stdout.is_empty(),
        "{}",
        String::from_utf8_lossy(&left.stdout)
    );
}

fn is_hardened_by_one_flag(machine: &Booted) {
    machine.run("trireme init --hardened");
    let status = machine.run("cat /proc/$(systemctl show --property MainPID --value trireme-server)/status");
    assert!(
        status.contains("NoNewPrivs:\t1") && status.contains("Seccomp:\t2"),
        "{status}"
    );
    for port in [6443, 2379] {
        let said = machine.run(&format!(
            "openssl s_client -tls1_2 -connect $(hostname -I | cut -d' ' -f1):{port} </dev/null 2>&1 || true"
        ));
        assert!(said.contains("alert protocol version"), "{said}");
    }
    let privileged = "run root --image=trireme/hello:1 --privileged --dry-run=server";
    let refused = machine.output(&format!(
        "kubectl --kubeconfig /etc/trireme/admin.conf {privileged}"
    ));
    let refused = String::from_utf8_lossy(&refused.stderr);
    assert!(
        refused.contains("violates PodSecurity \"baseline:latest\""),
        "{refused}"
    );
    kubectl(machine, &format!("{privileged} -n kube-system"));
    kubectl(machine, "run plain --image=trireme/hello:1");
    kubectl(machine, "wait --for=condition=Ready pod/plain --timeout=120s");
    let uid = kubectl(machine, "get pod plain -o jsonpath={.metadata.uid}");
    let limits = machine.run(&format!(
        "find /sys/fs/cgroup/ -path '*pod{uid}/pids.max' -exec cat {{}} +"
    ));
    assert_eq!(limits, "4096\n");
    kubectl(machine, "create secret generic audited --from-literal=key=value");
    let event = machine.run("grep '\"secrets\"' /var/log/trireme-audit/audit.log | grep '\"create\"'");
    assert!(
        event.contains("kubernetes-admin") && !event.contains("dmFsdWU="),
        "{event}"
    );
}

fn kubectl(machine: &Booted, line: &str) -> String {
    machine.run(&format!("kubectl --kubeconfig /etc/trireme/admin.conf {line}"))
}
