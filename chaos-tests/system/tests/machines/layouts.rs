//! Each directory that a flag can name is shared with foreign files, and is a link, a mount, a bind mount or
//! plain. Those files, a provided CA, backups and volumes survive everything that an operator does.

use crate::founding::{is_full_matrix, lan};
use std::fs;
use test_harness::paths;
use test_harness::{Machine, wait};

/// Scripts that create the directory `$d`.
const LAYOUTS: [&str; 4] = [
    "mkdir $d.real; ln -s $d.real $d",
    "mkdir $d",
    "mkdir $d.real $d; mount --bind $d.real $d",
    "mkdir $d; mount -t tmpfs none $d",
];
const DIRECTORIES: [&str; 7] = ["agent", "store", "pki", "run", "history", "backups", "manifests"];
/// Most are in directories whose names Trireme uses too.
const MARKERS: &str =
    "postgres/data history/1914 images/.index logs/mail pki/web.pem volumes/db/rows cni/notes .restore/file";
const FLAGS: &str = "--pki /var/backups/pki --server-data /var/backups/store --agent-data /var/backups/agent --agent-run /var/backups/run";
const KUBECTL: &str = "kubectl --kubeconfig pki/admin.conf";
const WORKLOAD: &str = "---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: kept},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: keeper}, spec: {
 containers: [{name: c, image: 'trireme/hello:1', volumeMounts: [{name: v, mountPath: /v, subPath: part}]}],
 volumes: [{name: v, persistentVolumeClaim: {claimName: kept}}]}}
";

#[test]
fn foreign_files_and_volumes_survive_a_restart_a_restore_leave_and_the_removal_of_the_package() {
    for round in 0..if is_full_matrix() { LAYOUTS.len() } else { 1 } {
        let lan = lan();
        let mut machine = lan.machine(1);
        for (directory, layout) in DIRECTORIES.iter().zip(LAYOUTS.iter().cycle().skip(round)) {
            let markers = format!("for f in {MARKERS}; do mkdir -p $(dirname $d/$f); echo $f > $d/$f; done");
            shell(&machine, &format!("d={directory}; {layout}; {markers}"));
        }
        shell(
            &machine,
            "echo correct horse battery staple > pki/passphrase; echo theirs > backups/trireme-20200101T000000Z.backup",
        );
        shell(
            &machine,
            &format!(
                "find -H {} -type f -exec sha256sum {{}} + > sums",
                DIRECTORIES.join(" ")
            ),
        );
        operate(&mut machine);
    }
}

#[test]
fn a_provided_ca_and_the_neighbours_of_the_store_survive_leave() {
    let lan = lan();
    let mut machine = lan.machine(1);
    machine.trireme("keys --pki /var/backups/theirs --address 10.77.0.1");
    shell(
        &machine,
        "cp theirs/ca.* /etc/trireme; mkdir -p ssd/postgres; echo rows > ssd/postgres/data; chmod 755 ssd",
    );
    let list = "find ssd /etc/trireme | sort; stat -c %a ssd; cat ssd/postgres/data /etc/trireme/*";
    let before = shell(&machine, list);
    machine.start_until_ready("init --no-node --server-data /var/backups/ssd");
    assert_eq!(shell(&machine, "stat -c %a ssd ssd/trireme-store"), "755\n700\n");
    let said = machine.trireme("leave --delete-cluster --server-data /var/backups/ssd");
    assert!(said.contains("kept /etc/trireme/ca.key"), "{said}");
    machine.trireme("leave --force");
    assert_eq!(shell(&machine, list), before);
}

fn operate(machine: &mut Machine) {
    let is_intact = |machine: &Machine| shell(machine, "sha256sum --check --quiet sums");
    let key = "--key-file /var/backups/pki/passphrase";
    machine.start_until_ready(&format!("init {FLAGS} --history-directory /var/backups/history"));
    fs::write(machine.path("/var/backups/workload"), WORKLOAD).expect("written");
    until(machine, &format!("{KUBECTL} get serviceaccount default"));
    shell(machine, &format!("{KUBECTL} create --validate=false -f workload"));
    until(machine, &format!("{KUBECTL} get pod keeper | grep Running"));
    shell(
        machine,
        "for d in agent/volumes/pvc-*/part agent store pki run; do echo later > $d/later; sha256sum $d/later; done >> sums",
    );

    machine.stop();
    let said = machine.trireme(&format!(
        "backup schedule --pki /var/backups/pki --every 24h --keep 1 --folder /var/backups/backups {key}"
    ));
    assert!(said.contains("once this server runs"), "{said}");
    // A repeated `init` issues it again.
    shell(machine, "rm agent/pki/kubelet-client.pem");
    shell(
        machine,
        "echo 'pod-manifest-path: /var/backups/manifests' >> pki/agent.yaml",
    );
    machine.start_until_ready(&format!("init {FLAGS}"));
    let scheduled = "ls /var/backups/backups/*.backup | grep -v 20200101";
    until(machine, scheduled);
    shell(machine, &format!("sha256sum $({scheduled}) >> sums"));
    is_intact(machine);

    let backup = shell(machine, scheduled);
    machine.stop();
    shell(machine, ": > pki/store-members.json");
    machine.start_until_ready(&format!("restore {} --replace {key} {FLAGS}", backup.trim()));
    is_intact(machine);

    // The scripts get paths below this directory, because the machine shares the real ones with the host.
    let scripts = paths::repository("deploy/packaging");
    shell(
        machine,
        "d=var/lib/trireme-removed; mkdir -p $d; echo theirs > $d/notes; sha256sum $d/notes >> sums",
    );
    for (script, action) in [
        ("prerm", "remove"),
        ("postrm", "purge"),
        ("postinst", "configure"),
    ] {
        shell(
            machine,
            &format!(r"sed -E 's,([ =])/(etc|run|usr|var)/,\1./\2/,g' {scripts}/{script} | sh -s {action}"),
        );
    }
    println!(
        "{}",
        machine.trireme("leave --pki /var/backups/pki --delete-cluster --keep-volumes")
    );
    is_intact(machine);
    let ours = "find -H agent store pki run \\( -name 'replaced-*' -o -name 'kept-*' \\) -prune -o ! -type d -print | while read -r f; do grep -qF \" $f\" sums || echo $f; done";
    assert_eq!(shell(machine, ours), "", "these files are left");
}

fn shell(machine: &Machine, script: &str) -> String {
    machine.run("sh", &["-ec", &format!("cd /var/backups; {script}")])
}

fn until(machine: &Machine, script: &str) {
    wait(script, || {
        let output = machine.output("sh", &["-ec", &format!("cd /var/backups; {script}")]);
        output
            .status
            .success()
            .then_some(())
            .ok_or_else(|| format!("{output:?}"))
    });
}
