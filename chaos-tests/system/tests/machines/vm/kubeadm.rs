//! The scenario `kubeadm`: a cluster of kubeadm with three control planes moves in and back, as
//! `docs/migration.md` says.

use super::report::Report;
use super::setup::{boot, input, install};
use anyhow::{Context as _, ensure};
use test_harness::Machine;
use test_harness::pages::{self, Reader};
use test_harness::wait::until;

const MACHINE: &str = include_str!("kubeadm-machine.sh");
const PAGE: &str = "docs/migration.md";
const KUBECTL: &str = "sudo kubectl --kubeconfig /etc/kubernetes/admin.conf";
/// It runs outside of a pod, because our image has no iptables.
/// A container can't change the kernel's connection tracking.
const PROXY: &str = "sudo systemd-run --unit kube-proxy kube-proxy --kubeconfig /etc/kubernetes/admin.conf --cluster-cidr 10.244.0.0/16 \
                     --oom-score-adj 0 --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0";
/// kubeadm's own Corefile needs a later CoreDNS.
const COREFILE: &str = r#"{"data": {"Corefile": ".:53 {\nhealth\nready\nkubernetes cluster.local\n}\n"}}"#;

#[test]
fn kubeadm() -> anyhow::Result<()> {
    let report = &mut Report::default();
    let programs = input("TRIREME_VM_KUBEADM")?;
    let (_, machines) = boot("kubeadm", &["m1", "m2", "m3"])?;
    let all = &machines[..];
    install(all)?;
    for machine in all {
        for program in ["kubeadm", "kubelet", "kube-proxy", "etcdctl"] {
            machine.upload(&programs.join("conda/bin").join(program), program)?;
        }
        machine.upload(&programs.join("images.tar"), "images.tar")?;
        machine.enter_with_input("cat > prepare.sh", MACHINE)?;
        machine.enter(&format!(
            "sudo sh -e prepare.sh {}",
            machine.address.parse::<std::net::Ipv4Addr>()?.octets()[3]
        ))?;
    }
    create(all)?;
    let m1 = &all[0];
    serves(m1, "before")?;
    let containers = || {
        m1.query(&format!(
            "{KUBECTL} get pods -l app=before -o jsonpath={{..containerID}}"
        ))
    };
    let running = containers()?;
    let mut reader = Reader::default();
    let mut written = Vec::new();
    for (name, headings, program) in [
        ("in", &["Checking", "Moving in"][..], "trireme"),
        ("back", &["Moving back"], "kube-apiserver"),
    ] {
        report.step(&format!("the cluster moves {name}"), || {
            for heading in headings {
                for typed in pages::commands(PAGE, heading) {
                    reader.follow(&[typed], all)?;
                    let name = format!("w{}", written.len());
                    m1.enter(&format!("{KUBECTL} create configmap {name}"))?;
                    written.push(name);
                }
            }
            serves(m1, name)?;
            for machine in all {
                machine.enter(&format!("sudo ss -ltnp 'sport = 6443' | grep {program}"))?;
                let server = format!("--server https://{}:6443", machine.address);
                m1.enter(&format!(
                    "{KUBECTL} {server} get configmaps {}",
                    written.join(" ")
                ))?;
            }
            ensure!(containers()? == running, "containers were restarted");
            Ok(())
        });
    }
    report.finish()
}

fn create(all: &[Machine]) -> anyhow::Result<()> {
    let m1 = &all[0];
    let unchecked = "--ignore-preflight-errors all";
    let output = m1.enter(&format!(
        "sudo kubeadm init --config kubeadm.yaml --upload-certs --skip-phases addon/kube-proxy {unchecked}"
    ))?;
    m1.enter(&format!(
        "{KUBECTL} -n kube-system patch configmap coredns -p '{COREFILE}'"
    ))?;
    let output = output.replace("\\\n", "");
    let join = output.lines().find(|line| line.contains("--certificate-key"));
    let join = join.context("kubeadm has printed no command for control planes")?;
    for machine in &all[1..] {
        machine.enter(&format!("sudo {join} --patches patches {unchecked}"))?;
    }
    all.iter()
        .try_for_each(|machine| machine.enter(PROXY).map(drop))?;
    m1.enter(&format!(
        "{KUBECTL} taint nodes --all node-role.kubernetes.io/control-plane-"
    ))
    .map(drop)
}

/// Checks that all nodes are ready, that a new Deployment runs, and that the first pods find its Service
/// through CoreDNS.
fn serves(m1: &Machine, name: &str) -> anyhow::Result<()> {
    m1.enter(&format!(
        "{KUBECTL} wait nodes --all --for condition=Ready --timeout 5m; \
         {KUBECTL} create deployment {name} --image images.test/pause:3.10.1 --replicas 3; \
         {KUBECTL} expose deployment {name} --port 80; {KUBECTL} rollout status deployment {name} --timeout 5m"
    ))?;
    for pod in m1
        .query(&format!("{KUBECTL} get pods -l app=before -o name"))?
        .lines()
    {
        until("the pod finds the Service", || {
            m1.query(&format!(
                "{KUBECTL} exec {pod} -- getent hosts {name}.default.svc.cluster.local."
            ))
        })?;
    }
    Ok(())
}
