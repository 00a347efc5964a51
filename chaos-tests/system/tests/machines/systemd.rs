//! What `trireme init` sets up where systemd runs: its units start, restart, are upgraded and go.

use crate::founding::lan;
use test_harness::host::{attempt, run, succeed};
use test_harness::paths;
use test_harness::{Machine, wait};

const DATA: &str = "/var/lib/trireme-agent";
/// Nothing in this test connects to it.
const PROXY: &str = r#"http://me:hush$x"\y@127.0.0.1:3128"#;

#[test]
fn systemd_looks_after_a_machine() {
    let lan = lan();
    let machine = lan.booted_machine(1, DATA);
    // The machine sees only the host's root file system, and these files may be on others.
    let install = |file: &str, name: &str| {
        let mut copy = machine.command("install", &["/dev/stdin", &format!("/usr/local/bin/{name}")]);
        copy.stdin(std::fs::File::open(file).expect(file));
        succeed(copy);
    };
    install(paths::trireme(), "trireme");
    install(run("sh", &["-c", "command -v kubectl"]).trim(), "kubectl");
    for script in ["prerm", "postrm", "postinst"] {
        install(&paths::repository(&format!("deploy/packaging/{script}")), script);
    }
    // As on a real machine; systemd leaves this out in a container.
    machine.sh("mount --make-rshared /");
    // The command returns, and the units keep running.
    let said = machine.sh(&format!(
        "https_proxy='{PROXY}' no_proxy=.example.com trireme init 2>&1"
    ));
    assert!(said.contains("ready"), "{said}");
    has_the_proxy_but_tells_nobody(&machine, &said);
    let units = "systemctl is-active trireme-server trireme-agent";
    assert_eq!(machine.sh(units), "active\nactive\n");
    machine.kubectl("create deployment hello --image=trireme/hello:1");
    machine.kubectl("rollout status deployment/hello --timeout=120s");
    let container = "get pods -o jsonpath={.items[0].status.containerStatuses[0].containerID}";
    let before = machine.kubectl(container);

    let pids = "systemctl show --property MainPID --value trireme-server trireme-agent";
    let first = machine.sh(pids);
    let said = machine.sh("trireme init");
    assert!(said.contains("nothing is restarted"), "{said}");
    assert_eq!(machine.sh(pids), first);
    // A server that doesn't start with a flag goes back.
    let said = machine.refuses("init --authentication-config /etc/hostname");
    assert!(said.contains("former settings again"), "{said}");
    machine.sh("! grep authentication-config /etc/trireme/server.yaml");
    let first = machine.sh(pids);
    an_operators_proxy_wins(&machine);
    // The server's unit is as the first release with units wrote it.
    let unit = "/etc/systemd/system/trireme-server.service";
    let current = machine.sh(&format!("cat {unit}"));
    machine.sh(&format!(
        "sed -i -e 1d -e '/^Condition/d;/^StartLimit/d;/^OOM/d;/^MemorySwap/d' -e 's/^After=.*/After=network-online.target/' {unit}"
    ));
    // The server has to notify systemd also if it refuses requests without credentials.
    machine.sh("echo 'anonymous-auth: false' >> /etc/trireme/server.yaml");
    machine.sh("strip -o /usr/local/bin/next /usr/local/bin/trireme");
    let said = machine.sh("trireme upgrade --binary /usr/local/bin/next");
    assert!(said.contains("runs the new release"), "{said}");
    assert_eq!(machine.sh(units), "active\nactive\n");
    let second = machine.sh(pids);
    assert!(
        first
            .split_whitespace()
            .zip(second.split_whitespace())
            .all(|(a, b)| a != b),
        "{first}{second}"
    );
    assert_eq!(machine.sh(&format!("cat {unit}")), current);
    machine.sh("cmp /usr/local/bin/trireme /usr/local/bin/next");
    machine.sh("test -e /usr/local/bin/trireme.previous");
    // The pod has noticed nothing of it.
    assert_eq!(machine.kubectl(container), before);
    assert_eq!(
        machine.kubectl("get pods -o jsonpath={.items[0].status.containerStatuses[0].restartCount}"),
        "0"
    );

    is_hardened_by_one_flag(&machine);

    // `cp` can replace the program of a stopped machine, although DNS goes on.
    machine.sh("systemctl stop trireme-agent trireme-server");
    machine.sh("pgrep --full ^trireme-dns && true >> /usr/local/bin/trireme");
    machine.sh("systemctl start trireme-server trireme-agent");

    // The package is removed and installed again.
    machine.sh("prerm remove && postrm remove");
    let states = || machine.sh(&format!("{units} || true"));
    assert_eq!(states(), "inactive\ninactive\n");
    machine.sh("postinst configure");
    wait("the units after a new installation", || {
        let states = states();
        (states == "active\nactive\n").then_some(()).ok_or(states)
    });

    // The pod still has its volumes.
    machine.sh("trireme leave --delete-cluster");
    let left = machine.sh(&format!(
        "set +e; systemctl list-unit-files --no-legend 'trireme*'; systemctl list-units --all --no-legend 'trireme*'; \
         ls /etc/trireme /var/log/pods /usr/local/bin/trireme.previous; \
         findmnt -rno TARGET | grep -E '{DATA}/|/run/trireme|/var/lib/kubelet'; \
         find /sys/fs/cgroup -name trireme-$(hostname); pgrep -l 'containerd|pause'; true"
    ));
    assert_eq!(left, "");
}

fn is_hardened_by_one_flag(machine: &Machine) {
    machine.sh("trireme init --hardened");
    let status = machine.sh("cat /proc/$(systemctl show --property MainPID --value trireme-server)/status");
    assert!(
        status.contains("NoNewPrivs:\t1") && status.contains("Seccomp:\t2"),
        "{status}"
    );
    for port in [6443, 2379] {
        let said = machine.sh(&format!(
            "openssl s_client -tls1_2 -connect $(hostname -I | cut -d' ' -f1):{port} </dev/null 2>&1 || true"
        ));
        assert!(said.contains("alert protocol version"), "{said}");
    }
    let privileged = "run root --image=trireme/hello:1 --privileged --dry-run=server";
    let (_, refused) = attempt(&mut machine.kubectl_command(privileged));
    assert!(
        refused.contains("violates PodSecurity \"baseline:latest\""),
        "{refused}"
    );
    machine.kubectl(&format!("{privileged} -n kube-system"));
    machine.kubectl("run plain --image=trireme/hello:1");
    machine.kubectl("wait --for=condition=Ready pod/plain --timeout=120s");
    let uid = machine.kubectl("get pod plain -o jsonpath={.metadata.uid}");
    let limits = machine.sh(&format!(
        "find /sys/fs/cgroup/ -path '*pod{uid}/pids.max' -exec cat {{}} +"
    ));
    assert_eq!(limits, "4096\n");
    machine.kubectl("create secret generic audited --from-literal=key=value");
    let event = machine.sh("grep '\"secrets\"' /var/log/trireme-audit/audit.log | grep '\"create\"'");
    assert!(
        event.contains("kubernetes-admin") && !event.contains("dmFsdWU="),
        "{event}"
    );
}

/// Restarts the agent.
fn an_operators_proxy_wins(machine: &Machine) {
    let directory = "/etc/systemd/system/trireme-agent.service.d";
    let own = "HTTPS_PROXY=http://127.0.0.1:3129";
    machine.sh(&format!("mkdir -p {directory}"));
    machine.write(
        &format!("{directory}/proxy.conf"),
        format!("[Service]\nEnvironment={own}\n"),
    );
    machine.sh("systemctl daemon-reload; systemctl restart trireme-agent");
    let variables =
        machine.sh("xargs -0 -n1 < /proc/$(systemctl show --property MainPID --value trireme-agent)/environ");
    assert!(
        variables.lines().any(|line| line == own) && variables.contains("NO_PROXY=.example.com,"),
        "{variables}"
    );
    machine.sh(&format!("rm -r {directory}; systemctl daemon-reload"));
}

fn has_the_proxy_but_tells_nobody(machine: &Machine, said: &str) {
    let advice = format!("export NO_PROXY='.example.com,{}'", machine.address);
    assert!(said.contains(&advice) && !said.contains("hush"), "{said}");
    for unit in ["trireme-server", "trireme-agent"] {
        let pid = format!("$(systemctl show --property MainPID --value {unit})");
        let variables = machine.sh(&format!("xargs -0 -n1 < /proc/{pid}/environ"));
        let value = |name: &str| variables.lines().find_map(|line| line.strip_prefix(name));
        assert_eq!(value("HTTPS_PROXY="), Some(PROXY));
        let direct: Vec<_> = value("NO_PROXY=").expect("set").split(',').collect();
        for entry in [
            ".example.com",
            machine.address.as_str(),
            "10.96.0.0/16",
            ".cluster.local",
        ] {
            assert!(direct.contains(&entry), "{direct:?}");
        }
        let public = machine.sh(&format!(
            "systemctl show {unit}; systemctl cat {unit}; journalctl -u {unit}"
        ));
        assert!(!public.contains("hush"), "{public}");
    }
    assert_eq!(machine.sh("stat -c %a /etc/trireme/proxy-variables.env"), "600\n");
}
