//! Backups in the bucket of a real S3 server. `cargo xtask bucket` installs one and runs this test; CI doesn't.

use crate::founding::{init, lan, status_says, tell};
use jiff::Timestamp;
use std::process::{Child, Stdio};
use std::time::Instant;
use test_machines::{Machine, run, wait};

const FLAGS: &str = "--s3-endpoint http://10.77.0.9:9000 --s3-credentials-file /var/log/credentials";
const CREDENTIALS: &str = "[default]\naws_access_key_id = tester\naws_secret_access_key = a-test-secret\n";
const LATE: &str = "Changes don't reach the bucket";

/// Starts `s3s-fs`, or MinIO if `TRIREME_S3_SERVER` names it.
fn serve(machine: &Machine) -> Child {
    let program = std::env::var("TRIREME_S3_SERVER").expect("`cargo xtask bucket` sets TRIREME_S3_SERVER");
    let line = if program.ends_with("minio") {
        "server /var/backups --address :9000 --certs-dir /var/log/certs"
    } else {
        "--host 0.0.0.0 --port 9000 --access-key tester --secret-key a-test-secret /var/backups"
    };
    let mut command = machine.command(&program, &Vec::from_iter(line.split(' ')));
    command.envs([
        ("MINIO_ROOT_USER", "tester"),
        ("MINIO_ROOT_PASSWORD", "a-test-secret"),
        ("MINIO_UPDATE", "off"),
    ]);
    let child = command.stdout(Stdio::null()).spawn().expect("the S3 server");
    wait("the S3 server", || {
        let code = machine.output(
            "curl",
            &[
                "-s",
                "-o/dev/null",
                "-w%{http_code}",
                "http://127.0.0.1:9000/bucket",
            ],
        );
        (code.stdout == b"403")
            .then_some(())
            .ok_or_else(|| format!("{code:?}"))
    });
    child
}

/// Makes writes that must succeed, and says how long they took.
fn write(server: &Machine, name: &str) {
    let began = Instant::now();
    for number in 0..10 {
        server.kubectl(&format!("create configmap {name}-{number}"));
    }
    tell(&format!("10 writes, {name}"), began);
}

fn complains(server: &Machine) {
    status_says(server, &[], 0, &[LATE]);
}

fn ships(server: &Machine) {
    wait("a status without a problem of backups", || {
        let said = server.output(env!("CARGO_BIN_EXE_trireme"), &["status"]).stdout;
        let said = String::from_utf8_lossy(&said).into_owned();
        (said.contains("/full/") && !said.contains("last success"))
            .then_some(())
            .ok_or(said)
    });
}

fn put(machine: &Machine, file: &str, text: &str) {
    std::fs::write(machine.path(file), text).expect("written");
}

#[test]
fn a_cluster_returns_from_the_bucket_and_the_passphrase() {
    let lan = lan();
    let storage = lan.machine(9);
    storage.run(
        "sh",
        &[
            "-ec",
            "mount -t tmpfs -o size=2g none /var/backups; mkdir /var/backups/bucket",
        ],
    );
    let mut s3 = serve(&storage);
    let mut servers = [1, 2, 3].map(|number| lan.machine(number));
    let token = init(&mut servers[0], "--no-node").server;
    for server in &mut servers[1..] {
        server.start_until_ready(&format!("join 10.77.0.1 --server --no-node --token {token}"));
    }
    let first = &servers[0];
    // These make the backup large enough for a multipart upload.
    let large = "for n in $(seq 14); do head -c 700000 /dev/urandom > /var/log/large; \
                 kubectl --kubeconfig /etc/trireme/admin.conf create configmap large-$n --from-file /var/log/large; done";
    first.run("sh", &["-ec", large]);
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
    write(first, "healthy");
    let moment = Timestamp::from_second(Timestamp::now().as_second() + 2).expect("a time");
    wait("the moment", || {
        (Timestamp::now() > moment).then_some(()).ok_or_else(String::new)
    });
    first.kubectl("delete configmap healthy-0");

    run("kill", &["-STOP", &s3.id().to_string()]);
    write(first, "slow");
    s3.kill().expect("killed");
    s3.wait().expect("collected");
    write(first, "away");
    complains(first);
    let mut s3 = serve(&storage);
    ships(first);
    storage.run(
        "sh",
        &[
            "-c",
            "mount -o remount,size=64m /var/backups; cat /dev/zero > /var/backups/filler; true",
        ],
    );
    write(first, "full");
    complains(first);
    storage.run(
        "sh",
        &[
            "-ec",
            "rm /var/backups/filler; mount -o remount,size=2g /var/backups",
        ],
    );
    ships(first);

    // Another server takes over from the one that ships.
    let holder = "get lease -n kube-system trireme-backups -o jsonpath={.spec.holderIdentity}";
    let name = first.kubectl(holder);
    servers.sort_by_key(|server| server.name() == name);
    servers[2].kill();
    servers[0].kubectl_until(holder, |holder| holder != name);
    let mut acknowledged = Vec::new();
    for number in 0..100 {
        let name = format!("load-{number}");
        servers[0].kubectl(&format!("create configmap {name}"));
        acknowledged.push((name, Instant::now()));
    }
    servers.iter_mut().for_each(Machine::kill);
    let destroyed = Instant::now();
    drop(servers);

    let restore = |number: u8, flags: &str| {
        let mut machine = lan.machine(number);
        put(&machine, "/var/log/credentials", CREDENTIALS);
        put(&machine, "/var/log/key", &key);
        machine.start_until_ready(&format!(
            "restore s3://bucket/prod --no-node --key-file /var/log/key {FLAGS}{flags}"
        ));
        machine.kubectl("get configmaps -o name")
    };
    let names = restore(4, "");
    let has = |name: &str| names.contains(&format!("/{name}\n"));
    assert!(
        ["large-14", "healthy-9", "slow-9", "away-9", "full-9"]
            .into_iter()
            .all(has),
        "{names}"
    );
    assert!(!has("healthy-0"));
    let kept = acknowledged.iter().take_while(|(name, _)| has(name)).count();
    assert!(
        kept > 0 && !acknowledged[kept..].iter().any(|(name, _)| has(name)),
        "{names}"
    );
    let lost = acknowledged
        .get(kept)
        .map(|(_, time)| destroyed.duration_since(*time))
        .unwrap_or_default();
    println!(
        "lost: {} of 100 writes, the last {:.1} s",
        100 - kept,
        lost.as_secs_f64()
    );

    let names = restore(5, &format!(" --at {moment}"));
    assert!(
        names.contains("/healthy-0\n") && names.contains("/healthy-9\n") && !names.contains("slow"),
        "{names}"
    );
    s3.kill().expect("killed");
    s3.wait().expect("collected");
}
