//! What a restore takes back and what it keeps, in the original's place and as a copy.

use crate::founding::{init, lan};
use std::fs::{copy, read_to_string, write};
use test_harness::Machine;
use test_harness::paths;

const BACKUP: &str = "/var/backups/backup";
const PASSPHRASE: &str = "/var/backups/passphrase";
const FILE: &str = "/var/backups/cluster.yaml";
const KEYS: &str = "/var/backups/encryption.yaml";
const KUBECONFIG: &str = "/var/backups/admin.conf";
const RESTORE: &str = "restore /var/backups/backup --key-file /var/backups/passphrase --no-node";
const SECRET: &str = "get secret precious -o jsonpath={.data.a}";

#[test]
fn a_copy_is_a_stranger_and_a_successor_keeps_revocations() {
    let lan = lan();
    let [mut server, mut spare] = [1, 2].map(|number| lan.machine(number));
    write(server.path(KEYS), keys("a")).expect("written");
    write(server.path(PASSPHRASE), "a passphrase").expect("written");
    let tokens = init(
        &mut server,
        &format!("--no-node --encryption-provider-config {KEYS}"),
    );
    let original = id(&server);
    server.kubectl("create secret generic precious --from-literal=a=b");
    server.run("cp", &["/etc/trireme/admin.conf", KUBECONFIG]);
    server.trireme(&format!("backup save {BACKUP} --key-file {PASSPHRASE}"));
    for file in [BACKUP, PASSPHRASE, KUBECONFIG] {
        copy(server.path(file), spare.path(file)).expect("copied");
    }

    has(
        &spare.trireme(&format!("{RESTORE} --dry-run")),
        &format!("COPY of cluster {original}"),
    );
    has(&spare.refuses(&format!("{RESTORE} --take-over")), "still works");
    has(
        &server.refuses(&format!("{RESTORE} --copy --replace")),
        "would use its volumes",
    );
    let file = "apiVersion: trireme.io/v1\nkind: Cluster\nmetadata: {uid: abcdef0123456789}";
    write(spare.path(FILE), file).expect("written");
    has(
        &spare.refuses(&format!("init --config {FILE}")),
        "belongs to the existing cluster",
    );
    let join = format!("join {} --config {FILE} --token {}", server.address, tokens.node);
    has(&spare.refuses(&join), &format!("belong to {original}"));
    write(spare.path(KEYS), keys("c")).expect("written");
    spare.start_until_ready(RESTORE);
    assert_eq!(spare.kubectl(SECRET), "Yg==");
    assert_eq!(read_to_string(spare.path(KEYS)).expect("a file"), keys("c"));
    has(&id(&spare), &format!("(a copy of {original})"));
    assert!(is_accepted(&spare, KUBECONFIG, &server));
    assert!(!is_accepted(&spare, KUBECONFIG, &spare));
    assert!(!is_accepted(&spare, "/etc/trireme/admin.conf", &server));

    server.kubectl("create configmap later");
    has(
        &server.trireme(&format!("{RESTORE} --dry-run")),
        "removes configmaps: default/later",
    );
    server.kubectl("get configmap later");
    let [revoked, kept] = [&tokens.node, &tokens.server].map(|token| &token[..6]);
    server.trireme("backup schedule --every 7h");
    server.trireme(&format!("token delete {revoked}"));
    server.trireme(&format!("keys revoke --certificate {KUBECONFIG}"));
    // The store is lost, after a rotation of the encryption key.
    server.kill();
    server.wipe("/var/lib/trireme-server");
    write(server.path(KEYS), keys("b")).expect("written");
    server.start_until_ready(&format!("{RESTORE} --replace"));
    assert_eq!(server.kubectl(SECRET), "Yg==");
    assert_eq!(server.run("cat", &[&format!("{KEYS}.replaced-1")]), keys("b"));
    assert_eq!(server.kubectl("get configmap later --ignore-not-found"), "");
    assert_eq!(id(&server), original);
    assert!(!is_accepted(&spare, KUBECONFIG, &server));
    let listed = server.trireme("token list");
    assert!(listed.contains(kept) && !listed.contains(revoked), "{listed}");
    has(&server.trireme("backup schedule --every 7h"), "unchanged");

    // The wrong backup is restored first.
    spare.trireme(&format!("backup save {BACKUP}-of-copy --key-file {PASSPHRASE}"));
    copy(
        spare.path(&format!("{BACKUP}-of-copy")),
        server.path("/var/backups/wrong"),
    )
    .expect("copied");
    for backup in ["/var/backups/wrong", BACKUP] {
        server.stop();
        server.start_until_ready(&format!("restore {backup} --key-file {PASSPHRASE} --replace"));
    }
    assert_eq!(id(&server), original);
    assert!(!is_accepted(&spare, KUBECONFIG, &server));

    // The copy takes the place of the lost original.
    copy(server.path("/etc/trireme/admin.conf"), spare.path(KUBECONFIG)).expect("copied");
    server.kill();
    spare.stop();
    spare.start_until_ready(&format!("{RESTORE} --take-over --replace"));
    spare.says("WARNING: this machine may not know", 1);
    assert_eq!(id(&spare), original);
    assert!(is_accepted(&spare, KUBECONFIG, &spare));

    damage_is_not_taken_for_absence(&mut spare, &mut lan.machine(3));
}

fn damage_is_not_taken_for_absence(server: &mut Machine, spare: &mut Machine) {
    let volume = "/registry/persistentvolumes/unreadable";
    for key in [volume, "/registry/trireme/revocations"] {
        etcdctl(server, &format!("put {key} damaged"));
    }
    server.trireme(&format!("backup save {BACKUP} --key-file {PASSPHRASE}"));
    server.kill();
    for file in [BACKUP, PASSPHRASE] {
        copy(server.path(file), spare.path(file)).expect("copied");
    }
    for line in [
        &format!("backup verify {BACKUP} --key-file {PASSPHRASE}"),
        RESTORE,
    ] {
        has(&spare.refuses(line), "trireme/revocations");
    }
    spare.start_until_ready(&format!("{RESTORE} --allow-partial"));
    spare.says("WARNING: the list of revocations is damaged", 1);
    spare.trireme("keys revoked");
    assert_eq!(etcdctl(spare, &format!("get {volume}")), "");
}

fn etcdctl(server: &Machine, line: &str) -> String {
    let script = format!(
        "cd /etc/trireme; etcdctl --endpoints https://{}:2379 --cacert store-ca.crt \
         --cert apiserver-store-client.crt --key apiserver-store-client.key {line}",
        server.address
    );
    server.run("sh", &["-ec", &script])
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

fn keys(name: &str) -> String {
    format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
         resources: [{{resources: [secrets], providers: [{{aescbc: {{keys: [{{name: {name}, secret: {}}}]}}}}]}}]",
        name.repeat(32)
    )
}

fn id(server: &Machine) -> String {
    let status = server.output(paths::trireme(), &["status"]).stdout;
    let status = String::from_utf8_lossy(&status);
    let id = status.lines().find_map(|line| line.strip_prefix("id: "));
    id.unwrap_or_else(|| panic!("{status}")).to_owned()
}

/// Whether `server` accepts the client certificate of a kubeconfig.
fn is_accepted(client: &Machine, kubeconfig: &str, server: &Machine) -> bool {
    let line = format!(
        "--kubeconfig {kubeconfig} --server https://{}:6443 --insecure-skip-tls-verify get --raw /api/v1/secrets",
        server.address
    );
    client
        .output("kubectl", &line.split(' ').collect::<Vec<_>>())
        .status
        .success()
}
