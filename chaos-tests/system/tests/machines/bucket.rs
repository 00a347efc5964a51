//! Backups in the bucket of a real S3 server. `cargo xtask bucket` installs one and runs these
//! tests; CI doesn't.

mod load;

use crate::founding::{init, lan, status_says, tell};
use jiff::Timestamp;
use load::{Load, measure};
use std::collections::BTreeSet;
use std::process::{Child, Stdio};
use std::time::Instant;
use test_harness::paths;
use test_harness::{Lan, Machine, run, wait};

const FLAGS: &str = "--s3-endpoint http://10.77.0.9:9000 --s3-credentials-file /var/log/credentials";
const CREDENTIALS: &str = "[default]\naws_access_key_id = tester\naws_secret_access_key = a-test-secret\n";
const LATE: &str = "Changes don't reach the bucket";

/// A machine with MinIO.
struct Storage {
    machine: Machine,
    server: Child,
}

impl Storage {
    fn new(lan: &Lan) -> Self {
        let machine = lan.machine(9);
        shell(
            &machine,
            "mount -t tmpfs -o size=2g none /var/backups; mkdir /var/backups/bucket",
        );
        let server = serve(&machine);
        Self { machine, server }
    }

    fn kill(&mut self) {
        self.server.kill().expect("killed");
        self.server.wait().expect("collected");
    }

    /// Lists the paths of the objects whose names end in `extension`. MinIO uses an object's key as its path.
    fn objects(&self, extension: &str) -> Vec<String> {
        let find = format!("find /var/backups/bucket -name '*.{extension}' 2>/dev/null | sort");
        shell(&self.machine, &find).lines().map(str::to_owned).collect()
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.kill();
    }
}

fn serve(machine: &Machine) -> Child {
    let program = std::env::var("TRIREME_S3_SERVER").expect("`cargo xtask bucket` sets TRIREME_S3_SERVER");
    let line = "server /var/backups --address :9000 --certs-dir /var/log/certs";
    let mut command = machine.command(&program, &Vec::from_iter(line.split(' ')));
    command.envs([
        ("MINIO_ROOT_USER", "tester"),
        ("MINIO_ROOT_PASSWORD", "a-test-secret"),
        ("MINIO_UPDATE", "off"),
    ]);
    let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    wait("the S3 server", || {
        let flags = [
            "-s",
            "-o/dev/null",
            "-w%{http_code}",
            "http://127.0.0.1:9000/bucket",
        ];
        let code = machine.output("curl", &flags);
        (code.stdout == b"403")
            .then_some(())
            .ok_or_else(|| format!("{code:?}"))
    });
    child.expect("the S3 server")
}

fn shell(machine: &Machine, script: &str) -> String {
    machine.run("sh", &["-ec", script])
}

fn put(machine: &Machine, file: &str, text: &str) {
    std::fs::write(machine.path(file), text).expect("written");
}

/// Creates ConfigMaps of 700 KB that can't be compressed.
fn write_large(server: &Machine, prefix: &str, count: usize) {
    let script = format!(
        "for n in $(seq {count}); do head -c 700000 /dev/urandom > /var/log/large; \
         kubectl --kubeconfig /etc/trireme/admin.conf create configmap {prefix}-$n --from-file /var/log/large; done"
    );
    shell(server, &script);
}

fn complains(server: &Machine) {
    status_says(server, &[], 0, &[LATE]);
}

fn ships(server: &Machine) {
    wait("a status without a problem of backups", || {
        let said = server.output(paths::trireme(), &["status"]).stdout;
        let said = String::from_utf8_lossy(&said).into_owned();
        (said.contains("/full/") && !said.contains("last success"))
            .then_some(())
            .ok_or(said)
    });
}

/// Waits until the bucket has all changes so far.
fn has_shipped(server: &Machine) {
    let now = Timestamp::now();
    let shipped = r"get lease -n kube-system trireme-backup-progress -o jsonpath={.metadata.annotations.trireme\.io/changes}";
    server.kubectl_until(shipped, |time| {
        time.parse()
            .is_ok_and(|time: Timestamp| time.as_second() > now.as_second() + 2)
    });
}

/// Returns a whole second that is after all changes so far, and before all later ones.
fn moment() -> Timestamp {
    let moment = Timestamp::from_second(Timestamp::now().as_second() + 2).expect("a time");
    wait("the moment", || {
        (Timestamp::now() > moment).then_some(()).ok_or_else(String::new)
    });
    moment
}

/// Returns a new machine that has only the credentials and the passphrase, and the command that restores it.
fn replacement(lan: &Lan, number: u8, key: &str) -> (Machine, String) {
    let machine = lan.machine(number);
    put(&machine, "/var/log/credentials", CREDENTIALS);
    put(&machine, "/var/log/key", key);
    let line = format!("restore s3://bucket/prod --take-over --no-node --key-file /var/log/key {FLAGS}");
    (machine, line)
}

fn config_maps(server: &Machine) -> BTreeSet<String> {
    let names = server.kubectl("get configmaps --no-headers");
    let names = names.lines().filter_map(|line| line.split(' ').next());
    names.map(str::to_owned).collect()
}

#[test]
fn a_cluster_returns_from_the_bucket_and_the_passphrase() {
    let lan = lan();
    let mut storage = Storage::new(&lan);
    let mut servers = [1, 2, 3].map(|number| lan.machine(number));
    let token = init(&mut servers[0], "--no-node").server;
    for server in &mut servers[1..] {
        server.start_until_ready(&format!("join 10.77.0.1 --server --no-node --token {token}"));
    }
    let first = &servers[0];
    // These make the backup large enough for a multipart upload.
    write_large(first, "large", 14);
    let mut early = measure(first, "unused");
    let schedule = format!("backup schedule --s3 s3://bucket/prod {FLAGS}");
    put(
        first,
        "/var/log/credentials",
        &CREDENTIALS.replace("a-test", "another"),
    );
    assert!(first.refuses(&schedule).contains("SignatureDoesNotMatch"));
    put(first, "/var/log/credentials", CREDENTIALS);
    first.trireme(&schedule);
    assert!(first.trireme(&schedule).contains("unchanged"));
    let key = first.trireme("backup key");
    ships(first);
    early.extend(measure(first, "healthy"));
    first.kubectl("create configmap doomed");
    let moment = moment();
    first.kubectl("delete configmap doomed");

    run("kill", &["-STOP", &storage.server.id().to_string()]);
    let mut late = measure(first, "slow");
    storage.kill();
    late.extend(measure(first, "away"));
    complains(first);
    storage.server = serve(&storage.machine);
    ships(first);
    let fill = "mount -o remount,size=64m /var/backups; ! cat /dev/zero > /var/backups/filler";
    shell(&storage.machine, fill);
    late.extend(measure(first, "full"));
    complains(first);
    shell(
        &storage.machine,
        "rm /var/backups/filler; mount -o remount,size=2g /var/backups",
    );
    ships(first);

    // Another server takes over from the one that ships.
    let holder = "get lease -n kube-system trireme-backups -o jsonpath={.spec.holderIdentity}";
    let name = first.kubectl(holder);
    servers.sort_by_key(|server| server.name() == name);
    assert_eq!(servers[2].name(), name);
    servers[2].kill();
    let killed = Instant::now();
    servers[0].kubectl_until(holder, |holder| holder != name);
    tell("another server ships after", killed);
    let load = Load::start(&servers[0], "load");
    let mut acknowledged = load.take(1000);
    servers.iter_mut().for_each(Machine::kill);
    acknowledged.extend(load.rest());
    drop(servers);

    let (mut restored, line) = replacement(&lan, 4, &key);
    let began = Instant::now();
    restored.start_until_ready(&line);
    tell("the cluster is back after", began);
    let names = config_maps(&restored);
    let missing = Vec::from_iter(early.iter().chain(&late).filter(|name| !names.contains(*name)));
    assert!(missing.is_empty(), "{missing:?}");
    assert!(names.contains("large-14") && !names.contains("doomed"));
    let has = |write: &load::Write| names.contains(&write.name);
    let (kept, lost) = acknowledged.split_at(acknowledged.iter().take_while(|write| has(write)).count());
    assert!(
        !kept.is_empty() && !lost.iter().any(has),
        "{} are kept",
        kept.len()
    );
    let seconds = acknowledged[acknowledged.len() - 1].at - kept[kept.len() - 1].at;
    println!(
        "lost: {} of {} writes, those of the last {seconds:.1?}",
        lost.len(),
        acknowledged.len()
    );
    drop(restored);

    let (mut restored, line) = replacement(&lan, 5, &key);
    restored.start_until_ready(&format!("{line} --at {moment}"));
    let names = config_maps(&restored);
    assert!(names.contains("doomed") && early.iter().all(|name| names.contains(name)));
    assert!(!late.iter().any(|name| names.contains(name)));
}

#[test]
fn the_bucket_of_a_cluster_file_outlasts_a_gap_and_new_keys() {
    let lan = lan();
    let mut storage = Storage::new(&lan);
    let mut server = lan.machine(1);
    let describe = |server: &Machine, more: &str| {
        let text = format!(
            "apiVersion: trireme.io/v1\nkind: Cluster\nbackups:\n  key-file: /var/log/key\n  {more}\n  \
             s3: {{url: 's3://bucket/prod', endpoint: 'http://10.77.0.9:9000', credentials-file: /var/log/credentials}}"
        );
        put(server, "/var/log/cluster.yaml", &text);
    };
    let flags = "--no-node --config /var/log/cluster.yaml";
    let apply = "apply -f /var/log/cluster.yaml";
    describe(&server, "");
    put(&server, "/var/log/key", "a passphrase");
    assert!(
        server
            .refuses(&format!("init {flags}"))
            .contains("/var/log/credentials")
    );
    put(&server, "/var/log/credentials", CREDENTIALS);
    init(&mut server, flags);
    ships(&server);
    assert!(server.trireme(apply).contains("nothing to change"));
    let oldest = storage.objects("backup");
    describe(&server, "keep: 2");
    assert!(
        server
            .trireme(&format!("{apply} --dry-run"))
            .contains("backups: keep")
    );
    assert!(server.refuses(apply).contains("all but the last 2 are deleted"));
    let said = server.trireme(&format!("{apply} --yes"));
    assert!(said.contains("the backups follow the file"));

    // The buffer overflows, and the store compacts what is missing. So only a full backup can continue.
    storage.kill();
    write_large(&server, "large", 45);
    server.kubectl("create configmap compacted");
    let revision = server.kubectl("get configmap compacted -o jsonpath={.metadata.resourceVersion}");
    let compact = format!(
        "cd /etc/trireme; etcdctl --endpoints https://10.77.0.1:2379 --cacert store-ca.crt \
         --cert apiserver-store-client.crt --key apiserver-store-client.key compact {revision}"
    );
    shell(&server, &compact);
    storage.server = serve(&storage.machine);
    wait("a second full backup", || {
        let all = storage.objects("backup");
        (all.len() == 2).then_some(()).ok_or(format!("{all:?}"))
    });
    server.kubectl("delete configmap --field-selector metadata.name!=compacted --wait=false");

    server.trireme("keys rotate --token-grace 1s");
    server.kubectl("create secret generic kept --from-literal=key=value");
    wait("the removal of the oldest backup", || {
        let all = storage.objects("backup");
        (all.len() == 2 && !all.contains(&oldest[0]))
            .then_some(())
            .ok_or(format!("{all:?}"))
    });
    ships(&server);
    has_shipped(&server);
    let before = moment();
    has_shipped(&server);
    has_shipped(&server);
    drop(server);

    let (mut restored, line) = replacement(&lan, 2, "another passphrase");
    assert!(restored.refuses(&line).contains("wrong passphrase"));
    put(&restored, "/var/log/key", "a passphrase");
    // A missing object isn't taken for the end.
    let mut segments = storage.objects("changes");
    segments.sort_by_key(|path| path.rsplit('/').next().map(str::to_owned));
    shell(
        &storage.machine,
        &format!("rm -r {}", segments[segments.len() - 2]),
    );
    let said = restored.refuses(&line);
    assert!(said.contains("lacks the changes after"), "{said}");
    restored.start_until_ready(&format!("{line} --at {before}"));
    assert_eq!(
        restored.kubectl("get secret kept -o jsonpath={.data.key}"),
        "dmFsdWU="
    );
    let names = config_maps(&restored);
    assert!(
        names.contains("compacted") && !names.contains("large-1"),
        "{names:?}"
    );
    // The schedule has returned with the cluster.
    has_shipped(&restored);
}
