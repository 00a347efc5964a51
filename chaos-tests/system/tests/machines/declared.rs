//! A cluster from one file: its machines boot together, and follow the changes of that file.

use crate::founding::{Tokens, init, lan, status_says};
use crate::writer::while_writing;
use std::fs::{read_to_string, write};
use test_harness::Machine;
use test_harness::paths;

const FILE: &str = "/var/backups/cluster.yaml";
pub const KEYS: &str = "/var/backups/encryption.yaml";
const POLICY: &str = "/var/backups/policy.yaml";
const SERVICE: &str = "/var/backups/service.json";
const RULES: &str = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata, resources: [{resources: [services]}]}]";
const PODS: &str = "get nodes -o jsonpath={.items[*].status.capacity.pods}";
pub const APPLY: &str = "apply -f /var/backups/cluster.yaml";
pub const FIRST_SETTINGS: &str =
    "servers: {anonymous-auth: false}\nnodes: {max-pods: 50}\nbackups: {disabled: true}";
pub const SECOND_SETTINGS: &str = "servers: {anonymous-auth: false, enable-admission-plugins: DenyServiceExternalIPs,
  audit-policy-file: /var/backups/policy.yaml, audit-log-path: /var/log/audit/api.log}\nnodes: {max-pods: 60}";

/// Gives each machine a cluster file in which the first three are servers.
pub fn describe(machines: &[Machine], settings: &str) {
    let mut text = "apiVersion: trireme.io/v1\nkind: Cluster\nmachines:\n".to_owned();
    for server in &machines[..3] {
        text += &format!("- name: {}\n  role: server\n", server.name());
        // Namespaces have no DNS, and share the processors with other tests.
        if !server.has_systemd() {
            text += &format!("  address: {}\n  no-node: true\n", server.address);
        }
    }
    text += settings;
    machines.iter().for_each(|machine| machine.write(FILE, &text));
}

pub fn generate_tokens(machine: &Machine) -> Tokens {
    let generate = |flags: &str| {
        machine
            .trireme(&format!("token generate {flags}"))
            .trim()
            .to_owned()
    };
    let server = generate("--server");
    let node = generate(&format!("--from {server}"));
    Tokens { node, server }
}

/// Runs each machine's command at the same time, as cloud-init would.
/// The tokens are in the environment on Debian, and in flags elsewhere.
pub fn set_up(machines: &mut [Machine], Tokens { node, server }: &Tokens) {
    for (index, machine) in machines.iter_mut().enumerate().rev() {
        let (command, variable, token) = match index {
            0 => ("init", "TRIREME_INIT_TOKENS", &format!("{server},{node}")),
            1 | 2 => ("join", "TRIREME_TOKEN", server),
            _ => ("join", "TRIREME_TOKEN", node),
        };
        let line = format!("{command} --config {FILE}");
        if machine.has_systemd() {
            machine.start_with(&[&format!("{variable}={token}")], &line);
        } else {
            machine.start(&format!("{line} --token {token}"));
        }
    }
    machines.iter_mut().for_each(Machine::wait_until_ready);
}

/// The last machine writes meanwhile.
pub fn a_changed_setting_reaches_all_machines(machines: &[Machine]) {
    let server = &machines[0];
    describe(machines, SECOND_SETTINGS);
    server.write(POLICY, RULES);
    let preview = server.trireme(&format!("{APPLY} --dry-run"));
    assert!(
        preview.contains("nodes: max-pods changes from 50 to 60"),
        "{preview}"
    );
    let (said, _) = while_writing(server, &machines[4], || server.trireme(APPLY));
    assert!(said.contains("the cluster runs with revision"), "{said}");
    server.kubectl_until(PODS, |pods| pods.split(' ').all(|pods| pods == "60"));
    machines[..3].iter().for_each(has_the_second_settings);
}

pub fn a_setting_with_which_a_server_cannot_start_is_undone(machines: &[Machine]) {
    let server = &machines[0];
    server.write(POLICY, "rules: none");
    let said = server.refuses(APPLY);
    assert!(
        said.contains("was undone") && said.contains("audit policy"),
        "{said}"
    );
    // The user's edit is still on the first server, unless that one has tried it.
    server.write(POLICY, RULES);
    status_says(server, &[], 0, &["was undone", "problems: none"]);
    let failed = said
        .split(" was undone")
        .next()
        .and_then(|text| text.rsplit(' ').next());
    let failed = failed.expect("a revision");
    let (_, said) = server.attempt(&format!("apply --to-revision {failed} --dry-run"));
    assert!(
        said.contains(&format!("warning: revision {failed} was undone")),
        "{said}"
    );
    machines[..3].iter().for_each(has_the_second_settings);
    assert!(server.trireme(APPLY).contains("nothing to change"));
}

fn has_the_second_settings(server: &Machine) {
    let service = r#"{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"},
                      "spec": {"externalIPs": ["10.78.0.50"], "ports": [{"port": 80}]}}"#;
    server.write(SERVICE, service);
    let line = format!(
        "--server https://{}:6443 create --validate=false -f {SERVICE}",
        server.address
    );
    let (code, said) = test_harness::host::attempt(&mut server.kubectl_command(&line));
    assert!(code != Some(0) && said.contains("Forbidden"), "{said}");
    assert_eq!(server.read(POLICY), RULES);
}

#[test]
fn machines_boot_together_from_one_file_and_follow_its_changes() {
    let lan = lan();
    let mut machines: Vec<Machine> = (1..=5).map(|number| lan.machine(number)).collect();
    describe(&machines, FIRST_SETTINGS);
    let tokens = generate_tokens(&machines[0]);
    let said = machines[1].refuses(&format!("init --config {FILE}"));
    assert!(said.contains("only the first server"), "{said}");
    set_up(&mut machines[..4], &tokens);
    assert_eq!(machines[0].kubectl(PODS), "50");
    assert!(machines[0].trireme(APPLY).contains("nothing to change"));
    assert!(machines[1].trireme("backup schedule --off").contains("unchanged"));
    let name = machines[3].name();
    let join = format!("join --config {FILE} --token {} --name {name}", tokens.node);
    assert!(machines[4].refuses(&join).contains("is already the node"));
    a_changed_setting_reaches_all_machines(&machines);
    a_setting_with_which_a_server_cannot_start_is_undone(&machines);
    a_reinstalled_first_server_founds_no_second_cluster(&mut machines[0], &tokens.server);

    machines[2].stop();
    a_waiting_upgrade_is_shown_and_withdrawn(&machines[..2]);
}

/// The cluster can spare neither of these servers.
fn a_waiting_upgrade_is_shown_and_withdrawn(servers: &[Machine]) {
    let (next, with_release) = ("/var/backups/next", "/var/backups/release.yaml");
    for server in servers {
        write(server.path(next), "#!/bin/sh\necho trireme 99.0.0\n").expect("written");
        server.run("chmod", &["+x", next]);
    }
    let all_log = |words: &str| {
        for server in servers {
            server.logs(words);
        }
    };
    let server = &servers[0];
    let digest = &server.run("sha256sum", &[next])[..64];
    let former = read_to_string(server.path(FILE)).expect("a file");
    let text = format!("{former}\nrelease: {{from: {next}, sha256: '{digest}'}}");
    write(server.path(with_release), text).expect("written");
    let mut command = server.command(paths::trireme(), &["apply", "-f", with_release]);
    let mut ordering = command.spawn().expect("started");
    all_log("waiting for this machine's turn");
    ordering.kill().expect("interrupted");
    ordering.wait().expect("ended");
    status_says(server, &[], 4, &["is pending on"]);
    let said = server.trireme(&format!("apply -f {FILE}"));
    assert!(said.contains("is withdrawn"), "{said}");
    all_log("the order to upgrade was withdrawn");
}

fn a_reinstalled_first_server_founds_no_second_cluster(server: &mut Machine, token: &str) {
    server.kubectl("create namespace shop");
    server.kill();
    server.wipe("/etc/trireme");
    server.wipe("/var/lib/trireme-server");
    let said = server.refuses(&format!("init --config {FILE} --token {token}"));
    assert!(
        said.contains("exists already") && said.contains("trireme join --config"),
        "{said}"
    );
    server.start_until_ready(&format!("join --config {FILE} --token {token}"));
    server.kubectl("get namespace shop");
}

#[test]
fn settings_that_would_lock_the_cluster_out_do_not_stay() {
    let lan = lan();
    let mut server = lan.machine(1);
    init(&mut server, "--no-node");
    let apply = |servers: &str, providers: &[&str]| {
        write_keys(&server, providers);
        let text = format!("apiVersion: trireme.io/v1\nkind: Cluster\nservers: {{{servers}}}");
        write(server.path(FILE), text).expect("written");
        format!("apply -f {FILE}")
    };
    let encrypted = &format!("encryption-provider-config: {KEYS}");
    let is_refused = |line: String, reason: &str| {
        let said = server.refuses(&line);
        assert!(said.contains(reason), "{said}");
    };
    is_refused(apply(encrypted, &["a"]), "not all servers can read");
    server.trireme(&apply(encrypted, &["identity", "a", "b"]));
    server.trireme(&apply(encrypted, &["a", "b"]));
    is_refused(apply(encrypted, &["b"]), "Keep the former keys");
    server.kubectl("create secret generic precious --from-literal=a=b");
    server.trireme(&apply(encrypted, &["b", "a"]));
    is_refused(apply(encrypted, &["b"]), "no key would decrypt");
    let keys = |file: &str| {
        read_to_string(server.path(file))
            .expect("a file")
            .matches("aescbc")
            .count()
    };
    assert_eq!((keys(KEYS), keys(&format!("{KEYS}.rejected"))), (2, 1));
    is_refused(apply("", &["b"]), "no key would decrypt");
    let kubectl = "kubectl --kubeconfig /etc/trireme/admin.conf";
    server.run(
        "sh",
        &[
            "-c",
            &format!("{kubectl} get secrets -A -o json | {kubectl} replace -f -"),
        ],
    );
    server.trireme(&apply(encrypted, &["b"]));

    let locking_out = apply(&format!("{encrypted}, authorization-mode: [Node]"), &["b"]);
    is_refused(locking_out.clone(), "lacks RBAC");
    let locking_out = format!("{locking_out} --force");
    let said = std::thread::scope(|scope| {
        let applying = scope.spawn(|| server.refuses(&locking_out));
        a_backup_waits_for_the_trial(&server, "authorization-mode");
        applying.join().expect("a refusal")
    });
    assert!(
        said.contains("was undone") && said.contains("scheduler"),
        "{said}"
    );
    assert_eq!(
        server.kubectl("get secret precious -o jsonpath={.data.a}"),
        "Yg=="
    );
    status_says(&server, &[], 0, &["was undone"]);
    let other_audience = apply(&format!("{encrypted}, api-audiences: [vault]"), &["b"]);
    is_refused(
        format!("{other_audience} --force"),
        "the tokens of running pods don't work",
    );
    careless_files_take_nothing_away(&server);
}

/// Writes an encryption configuration to [`KEYS`]. A provider is `identity`, or a letter that names a key.
pub fn write_keys(server: &Machine, providers: &[&str]) {
    let key = |name: &&str| match *name {
        "identity" => "{identity: {}}".to_owned(),
        name => format!(
            "{{aescbc: {{keys: [{{name: {name}, secret: {}}}]}}}}",
            name.repeat(32)
        ),
    };
    let providers = providers.iter().map(key).collect::<Vec<_>>().join(", ");
    let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration";
    let text = format!("{head}\nresources: [{{resources: [secrets], providers: [{providers}]}}]");
    server.write(KEYS, text);
}

fn careless_files_take_nothing_away(server: &Machine) {
    let apply = |text: &str| {
        write(
            server.path(FILE),
            format!("apiVersion: trireme.io/v1\nkind: Cluster\n{text}"),
        )
        .expect("written");
        format!("apply -f {FILE}")
    };
    server.trireme(&apply("nodes: {hardened: true}"));
    server.trireme(&apply("metadata: {name: shop}\nbackups: {every: 1h}"));
    let exported = server.trireme("apply --export");
    for kept in ["hardened: true", KEYS, "name: shop", "every: 1h"] {
        assert!(exported.contains(kept), "{exported}");
    }
    for (text, reason) in [
        ("nodes: {max-pods: 50}", "add --yes"),
        (
            "nodes: {eviction-hard: nodefs.available<98%}",
            "what must stay free",
        ),
        ("metadata: {name: test}", "for another cluster"),
        ("metadata: {uid: 0123456789abcdef}", "for another cluster"),
        ("machines: [{name: elsewhere}]", "for another cluster"),
    ] {
        let said = server.refuses(&apply(&format!("{text}\nbackups: {{every: 2h}}")));
        assert!(said.contains(reason), "{said}");
    }
    assert_eq!(server.trireme("apply --export"), exported);

    server.trireme(&format!("{} --yes", apply("nodes: {max-pods: 50}")));
    let revisions = server.trireme("apply --revisions");
    assert!(
        revisions.contains("(current)\n  nodes: hardened changes from true"),
        "{revisions}"
    );
    let revision = exported.split_whitespace().nth(2).expect("a revision");
    server.trireme(&format!("apply --to-revision {revision}"));
    write(server.path(FILE), &exported).expect("written");
    let said = server.trireme(&format!("apply -f {FILE}"));
    assert!(said.contains("nothing to change"), "{said}");
}

/// Starts a backup while the server tries `setting`, which must not last.
fn a_backup_waits_for_the_trial(server: &Machine, setting: &str) {
    let settings = || read_to_string(server.path("/etc/trireme/server.yaml")).expect("a file");
    write(server.path("/var/backups/key"), "a passphrase").expect("written");
    test_harness::wait("the trial", || {
        let text = settings();
        text.contains(setting).then_some(()).ok_or(text)
    });
    server.trireme("backup save /var/backups/during-trial --key-file /var/backups/key");
    assert!(!settings().contains(setting), "{}", settings());
}
