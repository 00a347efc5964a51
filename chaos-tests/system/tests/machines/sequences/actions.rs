//! Carries out actions as the manual describes them.

use super::api::text;
use super::cluster::{CLUSTER_FILE, Cluster, PASSPHRASE, backup_file, word};
use super::credentials::{Proof, Verdict, api_of, user};
use super::model::{APPS, Action, App, Holder, Model, Objects, Part, Source, Step, Volume};
use super::{checks, rehearsal, tenants};
use http::Method;
use serde_json::json;
use std::collections::btree_map::Entry;
use test_harness::wait;

/// The exit code of an `undo` that has named something which it doesn't bring back.
const INCOMPLETE: i32 = 6;

/// Gives a new cluster what the model begins with.
pub fn populate(cluster: &mut Cluster, model: &Model) {
    APPS.into_iter().for_each(|app| write(cluster, app, model.step));
    rehearsal::add_workload(cluster);
    issue_credentials(cluster, model);
}

pub fn perform(cluster: &mut Cluster, action: Action, before: &Model, after: &Model) {
    match action {
        Action::Write(app) => write(cluster, app, after.step),
        Action::Delete(app, Part::Namespace) => cluster.api().delete(&object(app, Part::Namespace)),
        Action::Delete(app, part) => cluster
            .api()
            .delete(&format!("namespaces/{app}/{}", object(app, part))),
        Action::UndoDelete(app, part) => {
            let is_lossy = before.history.deletions[app].is_secret_lost;
            let code = if is_lossy { INCOMPLETE } else { 0 };
            undo(cluster, &format!("{} -n {app}", object(app, part)), code, after);
        }
        Action::HandOver(app) => tenants::hand_over(cluster, app),
        Action::RollBack(app) => tenants::roll_back(cluster, app),
        Action::Reschedule => reschedule(cluster),
        Action::Retain(volume) => retain(cluster, volume),
        Action::UndoRetain(volume) => {
            undo(
                cluster,
                &format!("pv/{}", cluster.volumes[&volume]),
                INCOMPLETE,
                after,
            );
        }
        Action::Apply => apply(cluster, &after.stored.objects),
        Action::Backup => {
            cluster.server.trireme(&format!(
                "backup save {} --key-file {PASSPHRASE}",
                backup_file(after.step)
            ));
        }
        Action::Restore(backup) => {
            let restore = cluster.prepare_restore(&cluster.server, Source::File(backup));
            cluster.server.stop();
            cluster.server.start_until_ready(&format!("{restore} --replace"));
            checks::applications_work(cluster, after);
        }
        Action::Rehearse(source) => rehearsal::rehearse(cluster, source, after),
        Action::RotateAuthorities => {
            cluster.server.trireme("keys rotate --token-grace 1s");
            checks::applications_work(cluster, after);
        }
        Action::RotateEncryption => {
            rotate_encryption(cluster, before.stored.objects.own_key, &after.stored.objects)
        }
        Action::Revoke(holder) => revoke(cluster, holder, before),
        Action::ReinstallServer(source) => {
            reinstall_server(cluster, source);
            if after.stored.authority != before.stored.authority {
                cluster.worker.stop();
                rejoin(cluster);
            }
            checks::applications_work(cluster, after);
        }
        Action::ReinstallWorker => {
            cluster.worker.stop();
            revoke(cluster, Holder::Worker, before);
            rejoin(cluster);
            checks::applications_work(cluster, after);
        }
    }
    issue_credentials(cluster, after);
}

fn object(app: App, part: Part) -> String {
    match part {
        Part::Namespace => format!("namespaces/{app}"),
        Part::Claim => "persistentvolumeclaims/data".to_owned(),
        Part::Secret => "secrets/password".to_owned(),
    }
}

fn write(cluster: &Cluster, app: App, step: Step) {
    let api = cluster.api();
    let word = word(app, step);
    api.apply("namespaces", &json!({"metadata": {"name": app}}));
    let secret = json!({"metadata": {"name": "password"}, "stringData": {"value": word}});
    api.apply(&format!("namespaces/{app}/secrets"), &secret);
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let claim = json!({"metadata": {"name": "data"}, "spec": spec});
    api.apply(&format!("namespaces/{app}/persistentvolumeclaims"), &claim);
    cluster.run_pod(app, &format!("echo {word} > /data/{word}"));
}

fn retain(cluster: &mut Cluster, volume @ Volume(app, _): Volume) {
    let api = cluster.api();
    let claim = api.get(&format!("namespaces/{app}/persistentvolumeclaims/data"));
    let name = text(&claim["spec"]["volumeName"]);
    let patch = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    api.send(Method::PATCH, &format!("persistentvolumes/{name}"), &patch);
    cluster.volumes.insert(volume, name.to_owned());
}

fn undo(cluster: &Cluster, what: &str, expected: i32, after: &Model) {
    let (code, said) = cluster
        .server
        .attempt(&format!("undo {what} --yes --kubeconfig /etc/trireme/admin.conf"));
    print!("{said}");
    // Lost data says more than a wrong exit code, so it is looked for first.
    checks::applications_work(cluster, after);
    assert_eq!(code, Some(expected), "{said}");
}

fn apply(cluster: &Cluster, objects: &Objects) {
    cluster.write_cluster_file(objects);
    cluster.server.trireme(&format!("apply -f {CLUSTER_FILE}"));
}

/// Ends with the schedule of the cluster file.
fn reschedule(cluster: &Cluster) {
    cluster.server.trireme("backup schedule --keep 500");
    cluster.server.trireme("backup schedule --every 7h");
    let file = cluster.server.trireme("apply --export");
    let is_whole = file.contains("keep: 500") && file.contains("s3://") == cluster.bucket.is_some();
    assert!(is_whole, "a flag has reset others of the schedule: {file}");
    cluster.server.trireme("backup schedule --every 6h --keep 28");
}

fn rotate_encryption(cluster: &Cluster, old: Option<Step>, objects: &Objects) {
    let new = objects.own_key;
    let use_keys = |keys: &[Option<Step>]| {
        cluster.write_encryption_keys(keys);
        apply(cluster, objects);
    };
    use_keys(&[old, new]);
    use_keys(&[new, old]);
    let api = cluster.api();
    for secret in api.list("secrets") {
        let [namespace, name] = ["namespace", "name"].map(|field| text(&secret["metadata"][field]));
        api.send(
            Method::PUT,
            &format!("namespaces/{namespace}/secrets/{name}"),
            &secret,
        );
    }
    use_keys(&[new]);
}

fn revoke(cluster: &Cluster, holder: Holder, before: &Model) {
    let step = before.valid[&holder];
    let proof = &cluster.credentials[&(holder, step)];
    cluster.server.trireme(&match (holder, proof) {
        (Holder::User, _) => format!("keys revoke --user {}", user(step)),
        (Holder::Worker, _) => format!("remove {} --force", cluster.worker.name()),
        (Holder::JoinToken, Proof::Token(token)) => format!("token delete {token}"),
        _ => panic!("only a rotation revokes the credential of a {holder:?}"),
    });
    wait("a revocation", || {
        proof.gets(Verdict::Refused, &cluster.desk, &api_of(&cluster.server))
    });
}

fn reinstall_server(cluster: &mut Cluster, source: Source) {
    let restore = cluster.prepare_restore(&cluster.server, source);
    cluster.wait_for_bucket();
    cluster.server.kill();
    cluster.server.wipe("/etc/trireme");
    cluster.server.wipe("/var/lib/trireme-server");
    if cluster.bucket.is_some() {
        // The machine boots with its first command. That must not found a second cluster in the bucket.
        cluster.write_cluster_file(&Objects::default());
        let said = cluster
            .server
            .refuses_to_start(&format!("init --no-node --config {CLUSTER_FILE}"));
        assert!(said.contains("trireme backup restore"), "{said}");
    }
    cluster.server.start_until_ready(&restore);
}

fn rejoin(cluster: &mut Cluster) {
    cluster.worker.trireme("leave --force --keep-volumes");
    cluster.join();
}

fn issue_credentials(cluster: &mut Cluster, model: &Model) {
    for credential in model.valid.clone() {
        if let Entry::Vacant(entry) = cluster.credentials.entry(credential) {
            let proof = Proof::issue(credential, &cluster.server, &cluster.worker);
            wait("a new credential", || {
                proof.gets(Verdict::Accepted, &cluster.desk, &api_of(&cluster.server))
            });
            entry.insert(proof);
        }
    }
}
