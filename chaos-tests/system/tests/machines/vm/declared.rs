//! The scenario `declared`: five machines boot from one cluster file, and follow its changes.

use super::machine::Machine;
use super::maintenance::containers;
use super::network::Network;
use super::report::{Report, wait};
use super::scenarios::{Inputs, wait_for_health};
use super::workload::{GREETING, Workload};
use super::writer::while_writing;
use anyhow::ensure;

pub const KUBECTL: &str = "sudo kubectl --kubeconfig /etc/trireme/admin.conf";
const APPLY: &str = "sudo trireme apply -f cluster.yaml --yes";
const ADMISSION: &str =
    "servers: {enable-admission-plugins: [DenyServiceExternalIPs]}\nnodes: {max-pods: 60}";
const SHOP: &str = include_str!("shop.yaml");
/// A process that re-executes itself keeps its id, so the starts are counted in the journal.
const STARTS: &str = "sudo journalctl -u trireme-server -u trireme-agent | grep -c -e 'the server is ready' -e 'the node is ready'";

pub fn declared(inputs: &Inputs, report: &mut Report) -> anyhow::Result<()> {
    let network = Network::create(&inputs.root, "declared")?;
    let all = &inputs.boot(&network, &["m1", "m2", "m3", "w1", "w2"])?[..];
    inputs.install(all)?;
    let m1 = &all[0];
    let w2 = &all[4];
    let tokens = tokens(m1)?;
    all.iter()
        .try_for_each(|machine| describe(machine, "nodes: {max-pods: 50}"))?;
    report.prerequisite("all machines boot at once", || set_up(all, &tokens))?;
    let workload = &Workload::create(m1, &["w1", "w2"])?;
    workload.check()?;
    let running = containers(workload)?;
    let mut step = |name: &str, task: &dyn Fn() -> anyhow::Result<()>| {
        report.step(name, || {
            task()?;
            wait_for_health(m1)?;
            workload.check()?;
            ensure!(containers(workload)? == running, "containers were restarted");
            Ok(())
        });
    };
    step("a second run restarts nothing", &|| {
        let starts = || {
            all.iter()
                .map(|machine| machine.query(STARTS))
                .collect::<anyhow::Result<Vec<_>>>()
        };
        let before = starts()?;
        set_up(all, &tokens)?;
        expect(&m1.run(APPLY)?, "nothing to change")?;
        ensure!(starts()? == before, "a server or an agent has started again");
        Ok(())
    });
    step("a changed setting reaches all machines", &|| {
        describe(m1, ADMISSION)?;
        while_writing(m1, w2, || m1.run(APPLY))?;
        workload.wait_for_node("w1", ".status.capacity.pods", "60")?;
        all[..3].iter().try_for_each(refuses_external_addresses)
    });
    step("a setting with which a server can't start is undone", &|| {
        m1.run("echo 'rules: none' | sudo tee /etc/policy.yaml")?;
        describe(
            m1,
            "servers: {audit-policy-file: /etc/policy.yaml, audit-log-path: /var/log/api.log}\nnodes: {max-pods: 60}",
        )?;
        expect(
            &while_writing(m1, w2, || m1.run(&format!("! {APPLY}")))?,
            "was undone",
        )?;
        all[..3].iter().try_for_each(refuses_external_addresses)
    });
    step("drift is shown and ended", &|| {
        all[1].run("echo 'anonymous-auth: false' | sudo tee -a /etc/trireme/server.yaml; sudo systemctl restart trireme-server")?;
        wait("the status shows the drift", || {
            m1.query("sudo trireme status | grep 'm2.*DRIFT in anonymous-auth'")
        })?;
        describe(m1, ADMISSION)?;
        m1.run(APPLY)?;
        all[1]
            .run("! sudo grep anonymous-auth /etc/trireme/server.yaml")
            .map(drop)
    });
    step("a deleted namespace serves again", &|| undo_deletion(m1));
    step("a release that doesn't start stops at the first machine", &|| {
        let broken = "printf '#!/bin/sh\\n[ \"$1\" = --version ] && echo trireme 9.0.0\\n' > next";
        expect(
            &m1.run(&format!("! {}", release(all, broken)?))?,
            "runs the previous release again",
        )
    });
    step("all machines are upgraded", &|| {
        let apply = release(all, "(cat /usr/bin/trireme; echo) > next")?;
        while_writing(m1, w2, || m1.run(apply))?;
        let is_new = "for pid in $(systemctl show --value -p MainPID trireme-server trireme-agent); do \
                      [ $pid = 0 ] || sudo cmp /proc/$pid/exe next; done";
        all.iter().try_for_each(|machine| machine.run(is_new).map(drop))?;
        expect(&m1.run(apply)?, "nothing to upgrade")
    });
    step("a hardened server runs in its sandbox", &|| {
        describe(m1, "servers: {hardened: true}\nnodes: {max-pods: 60}")?;
        m1.run(APPLY)?;
        let is_confined =
            "grep 'NoNewPrivs:.1' /proc/$(systemctl show --value -p MainPID trireme-server)/status";
        all[..3]
            .iter()
            .try_for_each(|server| server.run(is_confined).map(drop))
    });
    report.step("servers and their nodes return after 13 months", || {
        return_late(all)
    });
    Ok(())
}

/// A container has the host's clock, so a library shifts that of Trireme's processes.
fn return_late(all: &[Machine]) -> anyhow::Result<()> {
    let later = "LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME=+400d FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1";
    for machine in all.iter().rev() {
        machine.run("sudo systemctl stop 'trireme-*'")?;
    }
    for server in &all[..3] {
        let drop_in = "/etc/systemd/system/trireme-.service.d";
        server.run(&format!(
            "sudo mkdir {drop_in}; printf '[Service]\\nEnvironment=%s\\n' \"{later}\" | sudo tee {drop_in}/later.conf; \
             sudo systemctl daemon-reload; sudo systemctl start --no-block trireme-server trireme-agent"
        ))?;
    }
    // The workers are still off.
    wait("the servers' nodes are ready", || {
        let status = all[0].query(&format!("sudo {later} trireme status || true"))?;
        ensure!(status.contains("nodes: 3 of 5 ready"), "{status}");
        Ok(())
    })
}

pub fn describe(machine: &Machine, settings: &str) -> anyhow::Result<()> {
    let servers = "[{name: m1, role: server}, {name: m2, role: server}, {name: m3, role: server}]";
    let text = format!("apiVersion: trireme.io/v1\nkind: Cluster\nmachines: {servers}\n{settings}\n");
    machine.run_with_input("cat > cluster.yaml", &text).map(drop)
}

/// Returns a token for servers, and one for nodes.
pub fn tokens(machine: &Machine) -> anyhow::Result<[String; 2]> {
    Ok([
        machine.query("trireme token generate --server")?,
        machine.query("trireme token generate")?,
    ])
}

/// Runs each machine's command at the same time, as cloud-init would.
pub fn set_up(all: &[Machine], [for_servers, for_nodes]: &[String; 2]) -> anyhow::Result<()> {
    let for_servers = for_servers.trim();
    let for_nodes = for_nodes.trim();
    for machine in all.iter().rev() {
        let command = match machine.name {
            "m1" => format!("TRIREME_INIT_TOKENS={for_servers},{for_nodes} trireme init"),
            "m2" | "m3" => format!("TRIREME_TOKEN={for_servers} trireme join"),
            _ => format!("TRIREME_TOKEN={for_nodes} trireme join"),
        };
        machine.query(&format!(
            "rm -f status; (sudo {command} --config cluster.yaml; echo $? > status) < /dev/null > output 2>&1 &"
        ))?;
    }
    for machine in all {
        wait(&format!("the command on {} has ended", machine.name), || {
            machine.query("test -s status")
        })?;
        machine.run("cat output; exit $(cat status)")?;
    }
    wait_for_health(&all[0])
}

fn refuses_external_addresses(server: &Machine) -> anyhow::Result<()> {
    let service = "{apiVersion: v1, kind: Service, metadata: {name: s}, spec: {externalIPs: [192.0.2.1], ports: [{port: 80}]}}";
    let create = format!(
        "! {KUBECTL} --server https://{}:6443 create --validate=false -f -",
        server.address
    );
    expect(
        &server.run_with_input(&create, &format!("---\n{service}"))?,
        "Forbidden",
    )
}

fn undo_deletion(server: &Machine) -> anyhow::Result<()> {
    wait("the objects are created", || {
        server.run_with_input(&format!("{KUBECTL} apply -f -"), SHOP)
    })?;
    let serves = || {
        let get =
            format!("curl -fsm 5 $({KUBECTL} -n shop get service till -o jsonpath={{.spec.clusterIP}})");
        wait("the Service responds", || expect(&server.query(&get)?, GREETING))
    };
    serves()?;
    server.run(&format!("{KUBECTL} delete namespace shop"))?;
    server.run("sudo trireme undo namespace/shop --yes")?;
    serves()?;
    server
        .run(&format!(
            "{KUBECTL} -n shop get configmap/prices configmap/hours offer/apples"
        ))
        .map(drop)
}

/// Writes the file `next` on all machines with `command`, and names it in the cluster file.
/// Returns what applies that.
fn release(all: &[Machine], command: &str) -> anyhow::Result<&'static str> {
    all.iter()
        .try_for_each(|machine| machine.run(&format!("{command}; chmod +x next")).map(drop))?;
    let digest = all[0].query("sha256sum next | head -c 64")?;
    describe(
        &all[0],
        &format!(
            "{ADMISSION}\nrelease: {{from: /home/user/next, sha256: '{}'}}",
            digest.trim()
        ),
    )?;
    Ok(APPLY)
}

fn expect(output: &str, text: &str) -> anyhow::Result<()> {
    ensure!(output.contains(text), "the output lacks `{text}`");
    Ok(())
}
