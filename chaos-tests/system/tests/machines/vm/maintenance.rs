//! The scenario `maintenance`: the commands in the tables and the text of the page about operations.

use super::inventory::Inventory;
use super::report::Report;
use super::scenarios::{OPERATIONS, wait_for_health};
use super::setup::{boot, install};
use super::workload::Workload;
use anyhow::{Context as _, ensure};
use test_harness::Machine;
use test_harness::pages::{Page, Reader};
use test_harness::wait::until;

const STATIC_POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: static}, \
    spec: {containers: [{name: hello, image: 'trireme/hello:1'}]}}";
/// No registry has this image.
const IMAGE: &str = "localhost/loaded:1";
/// Prints a checksum of a machine's settings, and the processes of its units.
const SETTINGS: &str = "sudo sh -c 'sha256sum /etc/trireme/*.yaml'; \
    systemctl show --property MainPID trireme-server trireme-agent";

/// Three servers and a worker go through one task after the other.
#[test]
fn maintenance() -> anyhow::Result<()> {
    let report = &mut Report::default();
    let page = &Page::read(OPERATIONS);
    let (network, mut machines) = boot("maintenance", &["m1", "m2", "m3", "w1"])?;
    let before = install(&machines)?;
    let [m1, m2, m3, w1] = &mut machines[..] else {
        anyhow::bail!("a machine is missing");
    };
    let mut reader = Reader::default();
    report.step("doctor on a new machine", || {
        page.type_on(m1, &["trireme doctor"], "")?;
        before[0].expect_nothing_new(m1)
    });
    reader.type_on(m1, "sudo trireme init")?;
    report.step("doctor before a join", || {
        for role in [&[][..], &["--server"], &["--store"]] {
            let output = page.type_on(m2, &[&["trireme doctor m1"], role].concat(), "")?;
            expect_row(&output, &["ok", "reachability"])?;
        }
        before[1].expect_nothing_new(m2)
    });
    reader.type_on(m2, "sudo trireme join m1 --server --token TOKEN")?;
    reader.type_on(m3, "sudo trireme join m1 --server --token TOKEN")?;
    reader.type_on(w1, "sudo trireme join m1 --token TOKEN")?;
    let workload = &Workload::create(&network, m1, &["m2", "w1"])?;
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
    step("doctor, status and server list", &|| inspect(page, m1, w1));
    step("restarts", &|| restart(page, m2, w1));
    step("a lost disk", &|| lose_disk(page, m2));
    step("keys list and keys renew", &|| renew_keys(page, m1));
    step("image load", &|| load_image(page, m1, workload));
    step("a static pod", &|| run_static_pod(page, w1, workload));
    step("init with other flags", &|| change_flags(page, m1, workload));
    step("a refused leave", &|| refuse_to_leave(page, w1));
    report.step("a server is gone", || {
        m3.kill();
        remove_server(page, m1, m3.name())?;
        expect_no_node(workload, m3.name())?;
        workload.check()
    });
    report.step("the removed server comes back", || {
        m3.power_on(None)?;
        m3.wait_for_boot()?;
        let status = "systemctl show --value --property ExecMainStatus trireme-server | grep -x 64";
        until("the server has ended with status 64", || m3.query(status))?;
        let output = page.fail_on(m3, &["trireme status"], "", "= 4")?;
        ensure!(output.contains("removed"), "the status doesn't name the removal");
        Ok(())
    });
    report.step("leave --force on the server", || {
        leave_by_force(page, m3, &before[2])?;
        // The server's agent has registered its Node again.
        workload.kubectl(&format!("delete node {} --ignore-not-found", m3.name()))?;
        wait_for_health(m1)?;
        workload.check()
    });
    report.step("a worker is gone", || {
        let workload = Workload::create(&network, m1, &["m1", "m2"])?;
        w1.kill();
        let delete = ["kubectl delete node NAME", "--kubeconfig /etc/trireme/admin.conf"];
        page.type_on(m1, &delete, w1.name())?;
        expect_no_node(&workload, w1.name())?;
        wait_for_health(m1)?;
        workload.check()
    });
    report.step("leave --force on the worker", || {
        w1.power_on(None)?;
        w1.wait_for_boot()?;
        leave_by_force(page, w1, &before[3])
    });
    report.finish()
}

fn inspect(page: &Page, server: &Machine, worker: &Machine) -> anyhow::Result<()> {
    wait_for_health(server)?;
    expect_row(&page.type_on(server, &["trireme doctor"], "")?, &["ok", "store"])?;
    let output = page.type_on(worker, &["trireme doctor", "-o json"], "")?;
    let report: serde_json::Value = serde_json::from_str(&output)?;
    let checks = report["checks"].as_array().context("there are no checks")?;
    let is_complete = |check: &serde_json::Value| {
        let has = |key: &str| check[key].is_string();
        let is_problem = check["verdict"] == "warning" || check["verdict"] == "error";
        has("check") && has("verdict") && has("message") && (has("repair") || !is_problem)
    };
    ensure!(
        !checks.is_empty() && checks.iter().all(is_complete),
        "a key is missing"
    );
    worker.write("admin.conf", server.read("/etc/trireme/admin.conf"));
    let output = page.type_on(worker, &["trireme doctor --kubeconfig FILE"], "admin.conf")?;
    expect_row(&output, &["ok", "nodes"])?;
    ensure!(!output.contains("disk-space"), "the machine was checked too");
    let output = page.type_on(worker, &["trireme status", "--kubeconfig FILE"], "admin.conf")?;
    expect_row(&output, &["nodes: 4 of 4 ready"])?;
    let output = page.type_on(server, &["trireme server list"], "")?;
    let counts = ["leader", "voter", "serving"].map(|state| output.matches(state).count());
    ensure!(
        counts == [1, 2, 3],
        "the list isn't that of three healthy servers"
    );
    Ok(())
}

fn restart(page: &Page, server: &Machine, worker: &Machine) -> anyhow::Result<()> {
    page.type_on(server, &["systemctl restart trireme-server"], "")?;
    page.type_on(server, &["systemctl restart trireme-agent"], "")?;
    worker.enter("sudo systemctl stop trireme-agent")?;
    let output = page.fail_on(worker, &["trireme doctor"], "", "= 4");
    page.type_on(worker, &["systemctl restart trireme-agent"], "")?;
    expect_row(&output?, &["error", "services"])
}

fn lose_disk(page: &Page, server: &Machine) -> anyhow::Result<()> {
    let data = page.quote(&["/var/lib/trireme-server"], "")?;
    server.enter(&format!(
        "sudo systemctl stop trireme-server; sudo rm -r {data}; sudo systemctl start trireme-server"
    ))?;
    until("the server is a voter", || {
        let output = page.type_on(server, &["trireme server list"], "")?;
        ensure!(output.lines().count() == 4, "there aren't three members");
        expect_row(&output, &[server.name(), "voter", "serving"])
    })
}

fn renew_keys(page: &Page, server: &Machine) -> anyhow::Result<()> {
    expect_row(&page.type_on(server, &["trireme keys list"], "")?, &["admin"])?;
    let served = || {
        server.query(
            "openssl s_client -connect 127.0.0.1:6443 </dev/null 2>/dev/null | openssl x509 -noout -serial",
        )
    };
    let old = served()?;
    page.type_on(server, &["trireme keys renew"], "")?;
    until("the server uses a new certificate", || {
        ensure!(served()? != old, "it has {old}");
        Ok(())
    })
}

/// Exports a built-in image under another name, and runs it on the worker.
fn load_image(page: &Page, server: &Machine, workload: &Workload) -> anyhow::Result<()> {
    let images = "sudo ctr --address /run/trireme-agent/containerd.sock --namespace k8s.io images";
    server.enter(&format!(
        "{images} tag docker.io/trireme/hello:2 {IMAGE}; {images} export image.tar {IMAGE}; {images} rm {IMAGE}"
    ))?;
    page.type_on(server, &["trireme image load FILE"], "image.tar")?;
    workload.kubectl(&format!(
        r#"run loaded --image={IMAGE} --image-pull-policy=Never --overrides={{"spec":{{"nodeName":"w1"}}}}"#
    ))?;
    wait_for_pod(workload, "loaded")
}

fn run_static_pod(page: &Page, node: &Machine, workload: &Workload) -> anyhow::Result<()> {
    let setting = page.quote(&["pod-manifest-path: DIRECTORY"], "/home/user/pods")?;
    node.enter_with_input("mkdir pods; cat > pods/static.yaml", STATIC_POD)?;
    node.enter(&format!(
        "echo '{setting}' | sudo tee --append /etc/trireme/agent.yaml"
    ))?;
    page.type_on(node, &["systemctl restart trireme-agent"], "")?;
    wait_for_pod(workload, &format!("static-{}", node.name()))
}

fn change_flags(page: &Page, server: &Machine, workload: &Workload) -> anyhow::Result<()> {
    let init = ["trireme init", "--config FILE"];
    let before = server.query(SETTINGS)?;
    for (flag, value) in [("service-cidr", "10.43.0.0/16"), ("no-such-flag", "1")] {
        server.enter(&format!(r"printf 'max-pods: 50\n{flag}: {value}\n' > flags.yaml"))?;
        let output = page.fail_on(server, &init, "flags.yaml", "!= 0")?;
        ensure!(output.contains(flag), "the refusal doesn't name {flag}");
        ensure!(server.query(SETTINGS)? == before, "the machine was changed");
    }
    server.enter("echo 'max-pods: 50' > flags.yaml")?;
    page.type_on(server, &init, "flags.yaml")?;
    workload.wait_for_node(server.name(), ".status.capacity.pods", "50")?;
    page.type_on(server, &["trireme init", "--endpoint api.example.com"], "")?;
    let ready = format!("--tls-server-name=api.example.com get node {}", server.name());
    let pods = until("the certificate has the name", || {
        workload.kubectl(&format!("{ready} -o jsonpath={{.status.capacity.pods}}"))
    })?;
    ensure!(pods == "50", "the earlier setting was lost");
    server
        .enter("sudo grep -F https://api.example.com /etc/trireme/admin.conf")
        .map(drop)
}

fn refuse_to_leave(page: &Page, node: &Machine) -> anyhow::Result<()> {
    let volume = format!("{}/pvc-1", page.quote(&["/var/lib/trireme-agent/volumes"], "")?);
    node.enter(&format!(
        "sudo mkdir --parents {volume}; sudo touch {volume}/rows"
    ))?;
    let before = node.query(SETTINGS)?;
    let output = page.fail_on(node, &["trireme leave"], "", "!= 0")?;
    node.enter(&format!("sudo rm {volume}/rows; sudo rmdir {volume}"))?;
    ensure!(output.contains(&volume), "the refusal doesn't list the volume");
    ensure!(node.query(SETTINGS)? == before, "the machine was changed");
    Ok(())
}

fn remove_server(page: &Page, server: &Machine, gone: &str) -> anyhow::Result<()> {
    until("the server is listed as down", || {
        expect_row(
            &page.type_on(server, &["trireme server list"], "")?,
            &[gone, "down"],
        )
    })?;
    page.fail_on(server, &["trireme status"], "", "= 4")?;
    page.type_on(server, &["trireme remove --server NAME"], gone)?;
    page.fail_on(server, &["trireme status"], "", "= 4")?;
    page.type_on(server, &["trireme store shrink"], "")?;
    wait_for_health(server)?;
    let output = page.type_on(server, &["trireme server list"], "")?;
    ensure!(expect_row(&output, &[gone]).is_err(), "{gone} is still listed");
    Ok(())
}

fn leave_by_force(page: &Page, machine: &Machine, before: &Inventory) -> anyhow::Result<()> {
    page.type_on(machine, &["trireme leave --force"], "")?;
    before.expect_nothing_new(machine)
}

/// Returns the ids of the workload's containers.
pub fn containers(workload: &Workload) -> anyhow::Result<String> {
    let ids = workload.kubectl("get pods -l app -o jsonpath={..containerID}")?;
    ensure!(!ids.is_empty(), "no container runs");
    Ok(ids)
}

fn wait_for_pod(workload: &Workload, name: &str) -> anyhow::Result<()> {
    until(&format!("the pod {name} runs"), || {
        let phase = workload.kubectl(&format!("get pod {name} -o jsonpath={{.status.phase}}"))?;
        ensure!(phase == "Running", "it is {phase}");
        Ok(())
    })
}

fn expect_no_node(workload: &Workload, name: &str) -> anyhow::Result<()> {
    let node = workload.kubectl(&format!("get node {name} --ignore-not-found"))?;
    ensure!(node.is_empty(), "the Node still exists: {node}");
    Ok(())
}

/// Checks that a line starts with the first of `words`, and contains the others.
fn expect_row(output: &str, words: &[&str]) -> anyhow::Result<()> {
    let is_meant =
        |line: &str| line.trim_start().starts_with(words[0]) && words.iter().all(|word| line.contains(word));
    ensure!(output.lines().any(is_meant), "no line has {words:?}");
    Ok(())
}
