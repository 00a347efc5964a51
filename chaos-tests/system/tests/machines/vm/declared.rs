//! The scenario `declared`: five machines boot from one cluster file, and follow its changes.

use super::maintenance::containers;
use super::report::Report;
use super::scenarios::wait_for_health;
use super::setup::{boot, install};
use super::workload::Workload;
use crate::declared::{self, FIRST_SETTINGS, SECOND_SETTINGS, describe, generate_tokens, set_up};
use crate::writer::while_writing;
use anyhow::ensure;
use test_harness::Machine;
use test_harness::pages::GREETING;
use test_harness::wait::until;

const KUBECTL: &str = "sudo kubectl --kubeconfig /etc/trireme/admin.conf";
const APPLY: &str = "sudo trireme apply -f /var/backups/cluster.yaml --yes";
const SHOP: &str = include_str!("shop.yaml");
/// A process that re-executes itself keeps its id, so the starts are counted in the journal.
const STARTS: &str = "sudo journalctl -u trireme-server -u trireme-agent | grep -c -e 'the server is ready' -e 'the node is ready'";

#[test]
fn declared() -> anyhow::Result<()> {
    let report = &mut Report::default();
    let (network, mut machines) = boot("declared", &["m1", "m2", "m3", "w1", "w2"])?;
    install(&machines)?;
    let tokens = generate_tokens(&machines[0]);
    describe(&machines, FIRST_SETTINGS);
    report.prerequisite("all machines boot at once", || {
        set_up(&mut machines, &tokens);
        wait_for_health(&machines[0])
    })?;
    let workload = &Workload::create(&network, &machines[0], &["w1", "w2"])?;
    workload.check()?;
    let running = containers(workload)?;
    let starts = |all: &[Machine]| all.iter().map(|machine| machine.sh(STARTS)).collect::<Vec<_>>();
    let before = starts(&machines);
    set_up(&mut machines, &tokens);
    let all = &machines[..];
    let (m1, w2) = (&all[0], &all[4]);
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
        wait_for_health(m1)?;
        expect(&m1.enter(APPLY)?, "nothing to change")?;
        ensure!(starts(all) == before, "a server or an agent has started again");
        Ok(())
    });
    step("a changed setting reaches all machines", &|| {
        declared::a_changed_setting_reaches_all_machines(all);
        Ok(())
    });
    step("a setting with which a server can't start is undone", &|| {
        while_writing(m1, w2, || {
            declared::a_setting_with_which_a_server_cannot_start_is_undone(all)
        });
        Ok(())
    });
    step("drift is shown and ended", &|| {
        all[1].sh("sed -i '/^anonymous-auth/s/false/true/' /etc/trireme/server.yaml");
        all[1].sh("systemctl restart trireme-server");
        until("the status shows the drift", || {
            m1.query("sudo trireme status | grep 'm2.*DRIFT in anonymous-auth'")
        })?;
        m1.enter(APPLY)?;
        all[1]
            .enter("sudo grep '^anonymous-auth.*false' /etc/trireme/server.yaml")
            .map(drop)
    });
    step("a deleted namespace serves again", &|| undo_deletion(m1));
    step("a release that doesn't start stops at the first machine", &|| {
        let broken = "printf '#!/bin/sh\\n[ \"$1\" = --version ] && echo trireme 9.0.0\\n' > next";
        expect(
            &m1.enter(&format!("! {}", release(all, broken)?))?,
            "runs the previous release again",
        )
    });
    step("all machines are upgraded", &|| {
        let apply = release(all, "(cat /usr/bin/trireme; echo) > next")?;
        while_writing(m1, w2, || m1.enter(apply)).0?;
        let is_new = "for pid in $(systemctl show --value -p MainPID trireme-server trireme-agent); do \
                      [ $pid = 0 ] || sudo cmp /proc/$pid/exe next; done";
        all.iter()
            .try_for_each(|machine| machine.enter(is_new).map(drop))?;
        expect(&m1.enter(apply)?, "nothing to upgrade")
    });
    step("a hardened server runs in its sandbox", &|| {
        // The workload has a host port, so the change would be undone.
        m1.enter(&format!(
            "{KUBECTL} label namespace default pod-security.kubernetes.io/enforce=privileged"
        ))?;
        describe(all, "servers: {hardened: true}\nnodes: {max-pods: 60}");
        m1.enter(APPLY)?;
        let is_confined =
            "grep 'NoNewPrivs:.1' /proc/$(systemctl show --value -p MainPID trireme-server)/status";
        all[..3]
            .iter()
            .try_for_each(|server| server.enter(is_confined).map(drop))
    });
    report.step("servers and their nodes return after 13 months", || {
        return_late(all)
    });
    report.finish()
}

/// A container has the host's clock, so a library shifts that of Trireme's processes.
fn return_late(all: &[Machine]) -> anyhow::Result<()> {
    let later = "LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME=+400d FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1";
    for machine in all.iter().rev() {
        machine.enter("sudo systemctl stop 'trireme-*'")?;
    }
    for server in &all[..3] {
        let drop_in = "/etc/systemd/system/trireme-.service.d";
        server.enter(&format!(
            "sudo mkdir {drop_in}; printf '[Service]\\nEnvironment=%s\\n' \"{later}\" | sudo tee {drop_in}/later.conf; \
             sudo systemctl daemon-reload; sudo systemctl start --no-block trireme-server trireme-agent"
        ))?;
    }
    // The workers are still off.
    until("the servers' nodes are ready", || {
        let status = all[0].query(&format!("sudo {later} trireme status || true"))?;
        ensure!(status.contains("nodes: 3 of 5 ready"), "{status}");
        Ok(())
    })
}

fn undo_deletion(server: &Machine) -> anyhow::Result<()> {
    until("the objects are created", || {
        server.enter_with_input(&format!("{KUBECTL} apply -f -"), SHOP)
    })?;
    let serves = || {
        let get =
            format!("curl -fsm 5 $({KUBECTL} -n shop get service till -o jsonpath={{.spec.clusterIP}})");
        until("the Service responds", || expect(&server.query(&get)?, GREETING))
    };
    serves()?;
    server.enter(&format!("{KUBECTL} delete namespace shop"))?;
    server.enter("sudo trireme undo namespace/shop --yes")?;
    serves()?;
    server
        .enter(&format!(
            "{KUBECTL} -n shop get configmap/prices configmap/hours offer/apples"
        ))
        .map(drop)
}

/// Writes the file `next` on all machines with `command`, and names it in the cluster file.
/// Returns what applies that.
fn release(all: &[Machine], command: &str) -> anyhow::Result<&'static str> {
    all.iter()
        .try_for_each(|machine| machine.enter(&format!("{command}; chmod +x next")).map(drop))?;
    let digest = all[0].query("sha256sum next | head -c 64")?;
    describe(
        all,
        &format!(
            "{SECOND_SETTINGS}\nrelease: {{from: /home/user/next, sha256: '{}'}}",
            digest.trim()
        ),
    );
    Ok(APPLY)
}

fn expect(output: &str, text: &str) -> anyhow::Result<()> {
    ensure!(output.contains(text), "the output lacks `{text}`");
    Ok(())
}
