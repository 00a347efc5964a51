//! A cluster from one file: its machines boot together, and follow the changes of that file.

use crate::founding::{init, lan, status_says};
use std::fs::{read_to_string, write};
use std::sync::atomic::{AtomicBool, Ordering};
use test_harness::Machine;
use test_harness::paths;

const FILE: &str = "/var/backups/cluster.yaml";
const KEYS: &str = "/var/backups/encryption.yaml";
const POLICY: &str = "/var/backups/policy.yaml";
const SERVICE: &str = "/var/backups/service.json";

#[test]
fn machines_boot_together_from_one_file_and_follow_its_changes() {
    let lan = lan();
    let mut machines: Vec<Machine> = (1..=5).map(|number| lan.machine(number)).collect();
    let listed = machines[..3].iter().map(|server| {
        let name = server.name();
        let address = &server.address;
        format!("- {{name: {name}, address: {address}, role: server, no-node: true}}\n")
    });
    let listed: String = listed.collect();
    let describe = |machine: &Machine, settings: &str| {
        let text = format!("apiVersion: trireme.io/v1\nkind: Cluster\nmachines:\n{listed}{settings}");
        write(machine.path(FILE), text).expect("written");
    };
    let first = "servers: {anonymous-auth: false}\nnodes: {max-pods: 50}\nbackups: {disabled: true}";
    machines.iter().for_each(|machine| describe(machine, first));
    let [for_servers, for_nodes] =
        ["token generate --server", "token generate"].map(|line| machines[0].trireme(line).trim().to_owned());
    assert!(
        machines[1]
            .refuses(&format!("init --config {FILE}"))
            .contains("only the first server")
    );
    for (index, token) in [(3, &for_nodes), (2, &for_servers), (1, &for_servers)] {
        machines[index].start(&format!("join --config {FILE} --token {token}"));
    }
    machines[0].start(&format!("init --config {FILE} --token {for_servers},{for_nodes}"));
    for machine in &mut machines[..4] {
        machine.says("ready", 1);
    }
    let server = &machines[0];
    let apply = format!("apply -f {FILE}");
    let pods = "get nodes -o jsonpath={.items[*].status.capacity.pods}";
    assert_eq!(server.kubectl(pods), "50");
    assert!(server.trireme(&apply).contains("nothing to change"));
    assert!(machines[1].trireme("backup schedule --off").contains("unchanged"));
    let namesake = format!(
        "join --config {FILE} --token {for_nodes} --name {}",
        machines[3].name()
    );
    assert!(machines[4].refuses(&namesake).contains("is already the node"));

    let second = format!(
        "servers: {{anonymous-auth: false, enable-admission-plugins: DenyServiceExternalIPs,\n  \
         audit-policy-file: {POLICY}, audit-log-path: /var/log/audit/api.log}}\nnodes: {{max-pods: 60}}"
    );
    let policy = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata, resources: [{resources: [services]}]}]";
    describe(server, &second);
    write(server.path(POLICY), policy).expect("written");
    let preview = server.trireme(&format!("{apply} --dry-run"));
    assert!(
        preview.contains("nodes: max-pods changes from 50 to 60"),
        "{preview}"
    );
    let said = while_writing(&mut machines, |server| server.trireme(&apply));
    assert!(said.contains("the cluster runs with revision"), "{said}");
    let server = &machines[0];
    server.kubectl_until(pods, |pods| pods == "60");
    let all_refuse = || {
        for server in &machines[..3] {
            let service = r#"{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"},
                              "spec": {"externalIPs": ["10.78.0.50"], "ports": [{"port": 80}]}}"#;
            write(server.path(SERVICE), service).expect("written");
            let line = format!("--kubeconfig /etc/trireme/admin.conf create --validate=false -f {SERVICE}");
            let said = server.output("kubectl", &Vec::from_iter(line.split(' '))).stderr;
            assert!(String::from_utf8_lossy(&said).contains("Forbidden"), "{said:?}");
            assert_eq!(read_to_string(server.path(POLICY)).expect("a copy"), policy);
        }
    };
    all_refuse();

    write(server.path(POLICY), "rules: none").expect("written");
    let said = server.refuses(&apply);
    assert!(
        said.contains("was undone") && said.contains("audit policy"),
        "{said}"
    );
    // The user's edit is still on the first server, unless that one has tried it.
    write(server.path(POLICY), policy).expect("written");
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
    all_refuse();
    assert!(server.trireme(&apply).contains("nothing to change"));
    a_reinstalled_first_server_founds_no_second_cluster(&mut machines[0], &for_servers);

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
            test_harness::wait(words, || {
                let log = read_to_string(server.log()).expect("a log");
                log.contains(words).then_some(()).ok_or(log)
            });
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
        let key = |name: &&str| match *name {
            "identity" => "{identity: {}}".to_owned(),
            name => format!(
                "{{aescbc: {{keys: [{{name: {name}, secret: {}}}]}}}}",
                name.repeat(32)
            ),
        };
        let providers = Vec::from_iter(providers.iter().map(key)).join(", ");
        let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration";
        let text = format!("{head}\nresources: [{{resources: [secrets], providers: [{providers}]}}]");
        write(server.path(KEYS), text).expect("written");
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

/// Runs `change` on the first server, while the last machine writes through a balancer. No write may fail.
fn while_writing(machines: &mut [Machine], change: impl FnOnce(&Machine) -> String) -> String {
    let kubeconfig = "/var/backups/admin.conf";
    std::fs::copy(
        machines[0].path("/etc/trireme/admin.conf"),
        machines[4].path(kubeconfig),
    )
    .expect("copied");
    machines[4].start(&format!("balancer --kubeconfig {kubeconfig}"));
    let server = &machines[0];
    let client = &machines[4];
    let done = AtomicBool::new(false);
    test_harness::wait("the balancer's probes", || {
        let log = read_to_string(client.log()).expect("a log");
        (log.matches("health=Ready").count() >= 3)
            .then_some(())
            .ok_or(log)
    });
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut writes = 0;
            while !done.load(Ordering::Relaxed) {
                let line = format!(
                    "--kubeconfig {kubeconfig} --server https://127.0.0.1:6443 create configmap c{writes}"
                );
                client.run("kubectl", &Vec::from_iter(line.split(' ')));
                writes += 1;
            }
            writes
        });
        let said = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| change(server)));
        done.store(true, Ordering::Relaxed);
        let writes = writer.join().expect("no failed write");
        let said = said.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        println!("{said}{writes} writes meanwhile");
        assert!(writes > 0);
        said
    })
}
