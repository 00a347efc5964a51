//! Images for nodes that join later, and backups with everything that belongs to them.

use crate::founding::{init, lan, tell};
use std::path::PathBuf;
use std::time::Instant;
use test_harness::{Machine, wait};

const IMAGE: &str = "docker.io/test/loaded:1";
const ADDRESSES: &str = "get endpointslice kubernetes -o jsonpath={.endpoints[*].addresses[*]}";

#[test]
fn later_machines_get_loaded_images_and_use_backups() {
    let lan = lan();
    let mut server = lan.machine(1);
    let tokens = init(&mut server, "");
    ctr(&server, &["tag", "docker.io/trireme/hello:1", IMAGE]);
    ctr(&server, &["export", "/var/log/image.tar", IMAGE]);
    let loaded = server.trireme("image load /var/log/image.tar");
    assert!(loaded.contains(IMAGE), "{loaded}");
    let mut node = lan.machine(2);
    node.start(&format!("join {} --token {}", server.address, tokens.node));
    node.says("ready", 1);

    server.kubectl("create configmap saved");
    use_a_volume(&server, &node);
    // The server reads its settings only when it starts, but a backup contains them at once.
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";
    std::fs::write(server.path("/etc/trireme/policy"), policy).expect("written");
    let settings = server.path("/etc/trireme/server.yaml");
    let audit = "audit-policy-file: /etc/trireme/policy\naudit-log-path: /var/log/audit/log\n";
    std::fs::write(
        &settings,
        std::fs::read_to_string(&settings).expect("settings") + audit,
    )
    .expect("written");
    std::fs::write(
        server.path("/etc/trireme/passphrase"),
        "correct horse battery staple",
    )
    .expect("written");
    let schedule =
        "backup schedule --every 1s --folder /var/log/backups --keep 1 --key-file /etc/trireme/passphrase";
    assert!(
        server
            .trireme("status")
            .contains("backups: every 6h to each server's data directory")
    );
    assert_eq!(server.trireme("backup key").trim().len(), 32);
    let refusal = server.refuses("backup save /etc/trireme/passphrase --key-file /etc/trireme/passphrase");
    assert!(refusal.contains("isn't a backup"), "{refusal}");
    adopt_a_released_schedule(&server);
    server.trireme(schedule);
    assert!(!server.path("/etc/trireme/backup.yaml").exists());
    assert!(server.trireme(schedule).contains("unchanged"));
    // No permission in the API leads to the passphrase, and from there to the cluster's keys.
    let objects = server.kubectl("get secrets,configmaps -A -o name");
    assert!(!objects.contains("trireme-backups"), "{objects}");
    wait("the image on a node that has joined later", || {
        let images = ctr(&node, &["ls", "-q"]);
        if images.contains(IMAGE) {
            Ok(())
        } else {
            Err(images)
        }
    });
    let (first, _) = backup(&server, None);
    let began = Instant::now();
    // The next one replaces it, even without the record, which earlier releases didn't write.
    server.run("rm", &["/etc/trireme/scheduled-backups.json"]);
    let (_, second) = backup(&server, Some(&first));
    tell("the next scheduled backup came after", began);
    // It is removed only after the new one is durable.
    wait("the removal of the first backup", || {
        (!first.exists())
            .then_some(())
            .ok_or_else(|| "it exists".to_owned())
    });
    let metrics = server.kubectl_until("get --raw /metrics", |metrics| {
        metrics.contains("\ntrireme_backup_last_success_timestamp_seconds 1")
    });
    assert!(
        metrics.contains("\ntrireme_backup_interval_seconds 1\n"),
        "{metrics}"
    );
    server.trireme("backup schedule --off");
    let status = server.trireme("status");
    assert!(status.contains("last backup: 2"), "{status}");

    let mut restored = lan.machine(3);
    std::fs::write(restored.path("/var/log/backup"), &second).expect("written");
    std::fs::write(
        restored.path("/var/log/passphrase"),
        "correct horse battery staple",
    )
    .expect("written");
    server.kill();
    restored.start("restore /var/log/backup --key-file /var/log/passphrase --no-node");
    restored.says("ready", 1);
    restored.kubectl("get configmap saved");
    // The API servers of the time of the backup are gone.
    assert_eq!(restored.kubectl(ADDRESSES), restored.address);
    let audited = std::fs::read_to_string(restored.path("/var/log/audit/log")).expect("an audit log");
    assert!(audited.contains("configmaps/saved"));
    // The schedule continues, with its passphrase.
    backup(&restored, None);
    drop(restored);

    // Restores at the address that the nodes know. The node of the server itself is lost.
    for place in ["/etc/trireme", "/var/lib/trireme-server", "/run/trireme-agent"] {
        server.wipe(place);
    }
    std::fs::write(server.path("/var/log/backup"), &second).expect("written");
    std::fs::write(server.path("/var/log/passphrase"), "correct horse battery staple").expect("written");
    server.start("restore /var/log/backup --key-file /var/log/passphrase --no-node");
    server.says("ready", 2);
    server.trireme("backup schedule --off");
    // A backup that can't be opened changes nothing, even with `--replace`.
    let again = "restore /var/log/backup --key-file /etc/trireme/policy";
    assert!(server.refuses(again).contains("--replace"));
    assert!(
        server
            .refuses(&format!("{again} --replace"))
            .contains("wrong passphrase")
    );
    server.kubectl("get configmap saved");
    server.kubectl("create deployment hello --image=trireme/hello:1 --replicas=3");
    server.kubectl("rollout status deployment/hello --timeout=120s");
    let nodes = "get pods -l app=hello -o jsonpath={.items[*].spec.nodeName}";
    assert_eq!(server.kubectl(nodes), [node.name(); 3].join(" "));
    let ready = r"get nodes -o jsonpath={range.items[*]}{.metadata.name}={.status.conditions[?(@.type=='Ready')].status}{'\n'}{end}";
    let nodes = server.kubectl(ready);
    assert!(nodes.contains(&format!("{}=True", node.name())), "{nodes}");
    assert!(nodes.contains(&format!("{}=Unknown", server.name())), "{nodes}");

    // The node has lost the folder of a volume.
    server.kubectl("delete pod keeper --ignore-not-found --grace-period=1");
    node.wipe("/var/lib/trireme-agent/volumes");
    apply(&server, &keeper(&node));
    server.kubectl_until("get events", |events| events.contains("was in use, but"));
}

#[test]
fn the_backups_of_a_deleted_cluster_stay_and_restore_it() {
    let lan = lan();
    let mut server = lan.machine(1);
    init(&mut server, "--no-node");
    server.kubectl("create configmap saved");
    let find = |server: &Machine, name: &str| {
        let found = server.output("find", &["/var/lib/trireme-server/backups", "-name", name]);
        let mut found: Vec<_> = String::from_utf8_lossy(&found.stdout)
            .lines()
            .map(str::to_owned)
            .collect();
        found.sort();
        found
    };
    server.trireme("backup schedule --every 1s --keep 100");
    // The first two may have begun before the write.
    wait("three backups", || match find(&server, "*.backup") {
        found if found.len() >= 3 => Ok(()),
        found => Err(format!("{found:?}")),
    });
    server.stop();
    let count = find(&server, "*.backup").len();
    let said = server.trireme("leave --delete-cluster");
    assert!(said.contains("backups and their passphrase stay"), "{said}");
    let (kept, passphrase) = (find(&server, "*.backup"), find(&server, "passphrase"));
    assert_eq!(kept.len(), count);
    let restore = format!(
        "restore {} --key-file {} --no-node",
        kept[count - 1],
        passphrase[0]
    );
    server.start_until_ready(&restore);
    server.kubectl("get configmap saved");
}

/// The file is what `trireme backup schedule` of release a032b507 writes.
fn adopt_a_released_schedule(server: &Machine) {
    let file =
        "every-seconds: 86400\nfolder: /var/log/released\nkeep: 2\nkey-file: /etc/trireme/passphrase\n";
    std::fs::write(server.path("/etc/trireme/backup.yaml"), file).expect("written");
    server.kubectl_until(
        "get configmap trireme-last-backup -n kube-system -o yaml",
        |record| record.contains("/var/log/released/trireme-"),
    );
    let schedule = "backups: every 24h to /var/log/released on each server; the last 2 are kept";
    let status = server.trireme("status");
    assert!(status.contains(schedule), "{status}");
    assert_eq!(server.trireme("backup key"), "correct horse battery staple\n");
}

fn keeper(node: &Machine) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: keeper}}, spec: {{nodeSelector: {{kubernetes.io/hostname: {}}}, \
         containers: [{{name: c, image: 'trireme/hello:1', volumeMounts: [{{name: v, mountPath: /v}}]}}], \
         volumes: [{{name: v, persistentVolumeClaim: {{claimName: kept}}}}]}}}}",
        node.name()
    )
}

fn apply(server: &Machine, manifest: &str) {
    std::fs::write(server.path("/var/log/manifest"), format!("---\n{manifest}")).expect("written");
    server.kubectl("apply -f /var/log/manifest");
}

fn use_a_volume(server: &Machine, node: &Machine) {
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: kept}, \
                 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}";
    apply(server, claim);
    apply(server, &keeper(node));
    server.kubectl_until("get pv -o yaml", |volumes| {
        volumes.contains("trireme.io/folder-used")
    });
}

fn ctr(machine: &Machine, words: &[&str]) -> String {
    let socket = [
        "--address",
        "/run/trireme-agent/containerd.sock",
        "--namespace",
        "k8s.io",
        "images",
    ];
    machine.run("ctr", &[&socket[..], words].concat())
}

/// Waits for a scheduled backup that is newer than `last`.
/// Returns its content too, because the next one removes it.
fn backup(server: &Machine, last: Option<&PathBuf>) -> (PathBuf, Vec<u8>) {
    let mut found = None;
    wait("a scheduled backup", || {
        let entries =
            std::fs::read_dir(server.path("/var/log/backups")).map_err(|error| error.to_string())?;
        let mut paths = entries.flatten().map(|entry| entry.path());
        let path =
            paths.find(|path| path.extension().is_some_and(|end| end == "backup") && Some(path) > last);
        found = path.and_then(|path| std::fs::read(&path).ok().map(|content| (path, content)));
        found
            .is_some()
            .then_some(())
            .ok_or_else(|| "there is none".to_owned())
    });
    found.expect("waited for")
}
