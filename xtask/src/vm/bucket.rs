//! The scenario `bucket`: a cluster outlasts the faults of a real S3 server, and returns from it when all
//! servers are lost.

use super::declared::{KUBECTL, describe, set_up, tokens};
use super::machine::Machine;
use super::network::{BRIDGE, Network};
use super::report::{Report, wait};
use super::scenarios::Inputs;
use super::writer::{self, Writer, while_writing};
use anyhow::{Context as _, bail, ensure};

const CREDENTIALS: &str = "[default]\naws_access_key_id = tester\naws_secret_access_key = a-test-secret\n";
const POLICY: &str = "backups: {s3: {url: 's3://backups/prod', endpoint: 'http://s3.test:9000', credentials-file: /home/user/credentials}}";
const RESTORE: &str = "sudo trireme restore s3://backups/prod --take-over --key-file key --s3-endpoint http://s3.test:9000 --s3-credentials-file credentials";
const SERVE: &str = "sudo systemd-run --collect --unit minio -E MINIO_ROOT_USER=tester -E MINIO_ROOT_PASSWORD=a-test-secret \
                     -E MINIO_UPDATE=off -E HOME=/root $PWD/minio server /srv";
/// The name of each fault of the bucket, and the commands that begin and end it.
const FAULTS: [(&str, &str, &str); 3] = [
    (
        "slow",
        "sudo systemctl kill -s STOP minio",
        "sudo systemctl kill -s CONT minio",
    ),
    ("away", "sudo systemctl stop minio", SERVE),
    (
        "full",
        "sudo mount -o remount,size=64m /srv; ! sudo cp /dev/zero /srv/filler",
        "sudo rm /srv/filler; sudo mount -o remount,size=2g /srv",
    ),
];

pub fn bucket(inputs: &Inputs, report: &mut Report) -> anyhow::Result<()> {
    let network = Network::create(&inputs.root, "bucket")?;
    let mut machines = inputs.boot(&network, &["m1", "m2", "m3", "new", "s3"])?;
    inputs.install(&machines)?;
    let [servers @ .., new, s3] = &mut machines[..] else {
        bail!("machines are missing");
    };
    let m1 = &servers[0];
    let new = &*new;
    let s3 = &*s3;
    s3.upload(&crate::tools::s3_server()?, "minio")?;
    s3.run(&format!(
        "chmod +x minio; sudo mount -t tmpfs -o size=2g none /srv; sudo mkdir /srv/backups; {SERVE}"
    ))?;
    for machine in [m1, new] {
        machine.run_with_input("cat > credentials", CREDENTIALS)?;
    }
    servers.iter().try_for_each(|server| describe(server, POLICY))?;
    let tokens = tokens(m1)?;
    report.prerequisite("a cluster with a bucket", || {
        set_up(servers, &tokens)?;
        ships(m1)?;
        while_writing(m1, s3, || Ok(()))
    })?;
    new.run_with_input("cat > key", &m1.query("sudo trireme backup key")?)?;
    m1.run(&format!(
        "{KUBECTL} create secret generic doomed --from-literal a=b"
    ))?;
    let moment = next_second(m1)?;
    m1.run(&format!("{KUBECTL} delete secret doomed"))?;
    for (name, begin, end) in FAULTS {
        report.step(&format!("the bucket is {name}"), || {
            s3.run(begin)?;
            let warned = while_writing(m1, s3, || {
                wait("the status warns", || {
                    m1.query("sudo trireme status | grep \"Changes don't reach the bucket\"")
                })
            });
            s3.run(end)?;
            warned.and_then(|_| ships(m1))
        });
    }
    report.step("Secrets get a new key", || encrypt(m1, s3));
    report.step("all servers are destroyed under load", || {
        destroy(servers, new, s3)
    });
    report.step("a restore returns to a second", || {
        new.run(&format!("{RESTORE} --replace --at {moment}"))?;
        new.run(&format!("{KUBECTL} get secret doomed -o yaml | grep 'a: Yg=='"))?;
        Ok(())
    });
    Ok(())
}

fn ships(server: &Machine) -> anyhow::Result<()> {
    wait("the bucket is up to date", || {
        let status = server.query("sudo trireme status")?;
        ensure!(
            status.contains("/full/") && !status.contains("last success"),
            "it isn't"
        );
        Ok(())
    })
}

/// Changes the servers' settings in a way that the first full backup can't follow.
fn encrypt(server: &Machine, client: &Machine) -> anyhow::Result<()> {
    let key = format!("{{aescbc: {{keys: [{{name: a, secret: {}}}]}}}}", "a".repeat(32));
    describe(
        server,
        &format!("{POLICY}\nservers: {{encryption-provider-config: /etc/keys.yaml}}"),
    )?;
    while_writing(server, client, || {
        for providers in [format!("{{identity: {{}}}}, {key}"), key.clone()] {
            let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration";
            let text = format!("{head}\nresources: [{{resources: [secrets], providers: [{providers}]}}]\n");
            server.run_with_input(
                "sudo tee /etc/keys.yaml > /dev/null; sudo trireme apply -f cluster.yaml",
                &text,
            )?;
        }
        server.run(&format!(
            "{KUBECTL} create secret generic late --from-literal a=b"
        ))
    })?;
    ships(server)
}

/// Returns a whole second that is after all changes so far, and before all later ones.
fn next_second(server: &Machine) -> anyhow::Result<String> {
    let second = server.query("date -u +%FT%TZ -d '2 seconds'")?.trim().to_owned();
    wait("that second has passed", || {
        server.query(&format!("test $(date +%s) -gt $(date +%s -d {second})"))
    })?;
    Ok(second)
}

fn destroy(servers: &mut [Machine], new: &Machine, s3: &Machine) -> anyhow::Result<()> {
    let writer = Writer::start(&servers[0], s3)?;
    writer.wait_for(60)?;
    // A power cut takes a moment, in which the remaining servers could still upload.
    s3.network.ip(&format!("link set {BRIDGE} down"))?;
    servers.iter_mut().for_each(Machine::cut_power);
    s3.network.ip(&format!("link set {BRIDGE} up"))?;
    let (written, _failed) = writer.stop()?;
    new.run(RESTORE)?;
    let found = writer::find(new, &written)?;
    let (kept, lost) = written.split_at(found.iter().take_while(|is_stored| **is_stored).count());
    ensure!(
        !found[kept.len()..].contains(&true),
        "a write is lost, but a later one isn't"
    );
    let reached = kept.last().context("all writes are lost")?.ended;
    println!(
        "{} of {} writes are lost, those of the last {:.1?}",
        lost.len(),
        written.len(),
        lost.last()
            .map_or(reached, |write| write.ended)
            .saturating_sub(reached)
    );
    new.run(&format!(
        "{KUBECTL} get secret late; ! {KUBECTL} get secret doomed"
    ))
    .map(drop)
}
