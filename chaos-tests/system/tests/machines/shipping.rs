//! Backups in a mock of S3 and in a folder: their repair, their owner, and the commands that examine them.

use crate::founding::{init, lan, status_says};
use serde_json::Value;
use std::path::PathBuf;
use test_harness::s3::{Response, S3};
use test_harness::{Machine, wait};

const INIT: &str = "--no-node --config /var/log/cluster.yaml";
const FOREIGN: &str = "s3://b/p belongs to another cluster";

#[test]
fn backups_repair_themselves_and_no_stranger_hides_them() {
    let lan = lan();
    let [mut server, mut stranger, storage] = [1, 2, 9].map(|number| lan.machine(number));
    let s3 = test_harness::s3::serve_on(&storage);
    let endpoint = &s3.endpoint;
    let flags = format!(
        "--s3-endpoint {endpoint} --s3-credentials-file /var/log/credentials --key-file /var/log/key"
    );
    let file = format!(
        "apiVersion: trireme.io/v1\nkind: Cluster\nbackups: {{key-file: /var/log/key, folder: /var/backups/own, \
         s3: {{url: 's3://b/p', endpoint: '{endpoint}', credentials-file: /var/log/credentials}}}}"
    );
    for machine in [&server, &stranger] {
        put(machine, "cluster.yaml", &file);
        put(machine, "key", "a passphrase");
        put(machine, "credentials", S3::CREDENTIALS);
    }
    init(&mut server, INIT);
    server.kubectl("create secret generic kept --from-literal=a=b");
    await_backup(&s3, "b/p/");
    let damaged = await_file(&server, None);
    let mut content = std::fs::read(&damaged).expect("a backup");
    *content.last_mut().expect("a byte") ^= 1;
    std::fs::write(&damaged, &content).expect("written");
    std::fs::write(server.path("/var/log/copy"), content).expect("written");
    let said = server.refuses("backup verify /var/log/copy --key-file /var/log/key");
    assert!(said.contains("damaged"), "{said}");

    an_emptied_bucket_is_reported_until_new_credentials_repair_it(&server, &s3);
    await_file(&server, Some(&damaged));
    let said = server.trireme("backup verify");
    assert_eq!(said.matches("can be restored").count(), 2, "{said}");
    let listed: Value = serde_json::from_str(&server.trireme("backup list -o json")).expect("JSON");
    let id = listed["periods"][0]["cluster"]["id"].as_str().expect("an id");
    assert_eq!(listed["files"][1]["cluster"]["id"], id);
    server.run("rm", &["/var/log/key", "/var/log/credentials"]);
    assert!(
        server
            .trireme("apply -f /var/log/cluster.yaml")
            .contains("nothing to change")
    );
    server.kill();

    let disowned = a_stranger_writes_nothing(&mut stranger, &s3, &flags);
    // An earlier release wrote no records, and let both clusters use one prefix.
    await_backup(&s3, "b/other/");
    stranger.kill();
    let objects = s3
        .objects()
        .clone()
        .into_iter()
        .filter(|(name, _)| !name.contains("/clusters/"));
    *s3.objects() = objects
        .map(|(name, object)| (name.replace("b/other/", "b/p/"), object))
        .collect();
    let said = stranger.refuses(&format!("restore s3://b/p {flags} --no-node --replace"));
    assert!(said.contains("--cluster-id") && said.contains(id), "{said}");
    let said = stranger.trireme(&format!("backup verify s3://b/p {flags} --cluster-id {id}"));
    assert!(said.contains(&format!("state of cluster {id}")), "{said}");

    let restore = format!("restore s3://b/p {flags} --cluster-id {id} --no-node --replace --take-over");
    let said = stranger.refuses(&format!("{restore} --at 2d"));
    assert!(said.contains("the oldest backup"), "{said}");
    stranger.start_until_ready(&restore);
    let advice = stranger.says("on each worker", 1);
    assert!(
        advice.ends_with(&format!("`trireme join {}`", stranger.address)),
        "{advice}"
    );
    // The successor neither counts nor prunes the backups of the machine's former cluster.
    await_file(&stranger, Some(&disowned));
    let own = stranger.run("cat", &["/etc/trireme/scheduled-backups.json"]);
    let name = disowned.file_name().expect("a name").to_string_lossy();
    assert!(disowned.exists() && !own.contains(&*name), "{own}");
    a_superseded_server_writes_nothing(&mut server, &s3);
}

fn a_superseded_server_writes_nothing(server: &mut Machine, s3: &S3) {
    wait("the successor's backup", || {
        let names: Vec<_> = s3.objects().keys().cloned().collect();
        let mut stores = names
            .iter()
            .filter_map(|name| name.strip_prefix("b/p/clusters/")?.strip_suffix(".json"));
        let has_one = stores.any(|store| {
            names
                .iter()
                .any(|name| name.starts_with(&format!("b/p/full/{store}")))
        });
        has_one.then_some(()).ok_or(format!("{names:?}"))
    });
    let before = s3.requests().len();
    server.start_until_ready("init --no-node");
    status_says(server, &[], 0, &["a restore has replaced this cluster"]);
    let mut writes = s3.requests().split_off(before);
    writes.retain(|request| request.is_write() && request.source.to_string() == server.address);
    assert!(writes.is_empty(), "{writes:?}");
}

fn an_emptied_bucket_is_reported_until_new_credentials_repair_it(server: &Machine, s3: &S3) {
    let shows = |digit: u8| {
        server.kubectl_until("get --raw /metrics", |metrics| {
            let sample = |name| format!("\ntrireme_backup_{name}_timestamp_seconds {digit}");
            ["last_success", "changes_shipped"]
                .iter()
                .all(|name| metrics.contains(&sample(name)))
        })
    };
    shows(1);
    s3.intercept(|request| {
        let is_full = request.is_write() && request.path.contains("/full/");
        let is_denied = is_full && !request.headers["authorization"].contains("renewed");
        is_denied.then(|| Response::error(403, "AccessDenied", ""))
    });
    s3.objects().clear();
    shows(0);
    let texts = [
        "Full backups to the bucket fail",
        "none that can be restored",
        "/var/backups/own/trireme-",
    ];
    status_says(server, &[], 0, &texts);
    assert!(server.refuses("backup verify").contains("has no such backup"));
    put(
        server,
        "credentials",
        &S3::CREDENTIALS.replace("tester", "renewed"),
    );
    shows(1);
}

/// Returns the backup in the stranger's own folder.
fn a_stranger_writes_nothing(stranger: &mut Machine, s3: &S3, flags: &str) -> PathBuf {
    let said = stranger.refuses(&format!("init {INIT}"));
    assert!(said.contains("trireme backup restore s3://b/p"), "{said}");
    // Only the first request fails, which is that of `init`.
    let mut outage = Some(Response::error(403, "AccessDenied", ""));
    s3.intercept(move |_| outage.take());
    init(stranger, INIT);
    stranger.says("WARNING: the new cluster is empty", 1);
    status_says(stranger, &[], 0, &[FOREIGN]);
    let file = await_file(stranger, None);
    stranger.trireme(&format!("backup schedule --s3 s3://b/other {flags}"));
    for line in [
        &format!("backup schedule --s3 s3://b/p {flags}"),
        "apply -f /var/log/cluster.yaml --dry-run",
    ] {
        let said = stranger.refuses(line);
        assert!(said.contains(FOREIGN), "{said}");
    }
    let mut writes = s3.requests();
    writes.retain(|request| request.is_write() && request.source.to_string() == stranger.address);
    assert!(
        writes.iter().all(|request| request.path.starts_with("b/other/")),
        "{writes:?}"
    );
    file
}

fn put(machine: &Machine, name: &str, text: &str) {
    std::fs::write(machine.path("/var/log").join(name), text).expect("written");
}

fn await_backup(s3: &S3, prefix: &str) {
    wait("a full backup", || {
        let names: Vec<_> = s3.objects().keys().cloned().collect();
        let has_one = names
            .iter()
            .any(|name| name.starts_with(prefix) && name.ends_with(".backup"));
        has_one.then_some(()).ok_or(format!("{names:?}"))
    });
}

fn await_file(server: &Machine, except: Option<&PathBuf>) -> PathBuf {
    // After this, the server has finished with its first file.
    let progress = "get lease -n kube-system trireme-backup-progress -o yaml";
    server.kubectl_until(progress, |lease| lease.contains("trireme.io/folder:"));
    let find = || {
        let mut files = server
            .path("/var/backups/own")
            .read_dir()
            .ok()?
            .flatten()
            .map(|entry| entry.path());
        files.find(|file| file.extension().is_some_and(|end| end == "backup") && Some(file) != except)
    };
    wait("a backup in the folder", || {
        find().map(drop).ok_or_else(String::new)
    });
    find().expect("a backup")
}
