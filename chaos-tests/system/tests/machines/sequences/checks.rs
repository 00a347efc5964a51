//! Compares the cluster with the model.

use super::api::{Api, text};
use super::cluster::{Cluster, max_pods, word};
use super::credentials::{Proof, Verdict, agent_of, api_of};
use super::model::{APPS, Holder, Model, Objects, Volume};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::Method;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use test_harness::{Machine, wait};

/// A PV and what the worker's disk has of it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Contents {
    namespace: String,
    is_bound: bool,
    is_retained: bool,
    /// `None` if the directory is missing.
    files: Option<BTreeMap<String, String>>,
}

/// What must hold after every step.
pub fn all(cluster: &Cluster, model: &Model) {
    let api = cluster.api();
    secrets(&api, &model.stored.objects);
    volumes(cluster, &api, model);
    settings(cluster, &api, model);
    credentials(cluster, model);
    copies(cluster);
}

/// New pods must find their files. That needs the scheduler, and a worker and a server that trust each other.
pub fn applications_work(cluster: &Cluster, model: &Model) {
    let api = cluster.api();
    secrets(&api, &model.stored.objects);
    refusals(cluster, model);
    settings(cluster, &api, model);
    for volume @ Volume(app, _) in model.stored.objects.claimed() {
        let listing = cluster.run_pod(app, "ls /data");
        let expected: Vec<_> = files(model, volume).into_keys().collect();
        assert_eq!(
            listing.lines().collect::<Vec<_>>(),
            expected,
            "a pod's files differ from the model's"
        );
    }
    // A deleted volume that no pod asks for returns some seconds after its PV.
    for volume in settled_volumes(&api) {
        let directory = text(&volume["spec"]["local"]["path"]);
        wait(directory, || {
            read_files(&cluster.worker, directory)
                .map(drop)
                .ok_or("it is missing".to_owned())
        });
    }
    volumes(cluster, &api, model);
}

pub fn secrets(api: &Api, objects: &Objects) {
    for app in APPS {
        let secret = api.get(&format!("namespaces/{app}/secrets/password"));
        let found = secret["data"]["value"]
            .as_str()
            .map(|value| String::from_utf8(BASE64_STANDARD.decode(value).expect("base64")).expect("text"));
        let step = objects.namespaces.get(app).and_then(|namespace| namespace.secret);
        assert_eq!(
            found,
            step.map(|step| word(app, step)),
            "a Secret differs from the model's"
        );
    }
}

fn volumes(cluster: &Cluster, api: &Api, model: &Model) {
    let found: BTreeSet<_> = settled_volumes(api)
        .iter()
        .map(|volume| Contents {
            namespace: text(&volume["spec"]["claimRef"]["namespace"]).to_owned(),
            is_bound: volume["status"]["phase"] == "Bound",
            is_retained: is_retained(volume),
            files: read_files(&cluster.worker, text(&volume["spec"]["local"]["path"])),
        })
        .collect();
    let objects = &model.stored.objects;
    let claimed = objects.claimed();
    let expected: BTreeSet<_> = claimed
        .union(&objects.retained)
        .map(|volume @ Volume(app, _)| Contents {
            namespace: (*app).to_owned(),
            is_bound: claimed.contains(volume),
            is_retained: objects.retained.contains(volume),
            files: Some(files(model, *volume)),
        })
        .collect();
    assert_eq!(found, expected, "the volumes differ from the model's");
}

/// Lists the PVs once the controllers have nothing left to bind, release or delete.
fn settled_volumes(api: &Api) -> Vec<Value> {
    let mut volumes = Vec::new();
    wait("volumes that are bound or retained", || {
        let claims = api.list("persistentvolumeclaims");
        let is_settled = |volume: &Value| {
            let owns = |claim: &Value| claim["metadata"]["uid"] == volume["spec"]["claimRef"]["uid"];
            if claims.iter().any(owns) {
                volume["status"]["phase"] == "Bound"
            } else {
                volume["status"]["phase"] == "Released" && is_retained(volume)
            }
        };
        volumes = api.list("persistentvolumes");
        let pending = volumes.iter().find(|volume| !is_settled(volume));
        pending.map_or(Ok(()), |volume| {
            Err(format!("{} {}", volume["spec"], volume["status"]))
        })
    });
    volumes
}

fn is_retained(volume: &Value) -> bool {
    volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
}

fn files(model: &Model, volume @ Volume(app, _): Volume) -> BTreeMap<String, String> {
    let file = |step: &_| (word(app, *step), word(app, *step) + "\n");
    model.files[&volume].iter().map(file).collect()
}

fn read_files(worker: &Machine, directory: &str) -> Option<BTreeMap<String, String>> {
    let entries = match std::fs::read_dir(worker.path(directory)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        entries => entries.expect(directory),
    };
    let files = entries.map(|entry| {
        let entry = entry.expect(directory);
        let content = std::fs::read_to_string(entry.path()).expect("a file");
        (entry.file_name().to_string_lossy().into_owned(), content)
    });
    Some(files.collect())
}

/// Waits until the worker reports the model's settings. A restored Node isn't ready before it has reported.
fn settings(cluster: &Cluster, api: &Api, model: &Model) {
    let pods = max_pods(&model.stored.objects).to_string();
    let path = format!("nodes/{}", cluster.worker.name());
    api.get_until(&format!("a ready worker for {pods} pods"), &path, |node| {
        let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
            && node["status"]["capacity"]["pods"] == pods
    });
}

/// The API server must not accept a revoked credential even for a moment.
fn refusals(cluster: &Cluster, model: &Model) {
    for credential in &model.stored.revoked {
        let outcome =
            cluster.credentials[credential].gets(Verdict::Refused, &cluster.desk, &api_of(&cluster.server));
        assert_eq!(outcome, Ok(()), "{credential:?} is revoked");
    }
}

fn credentials(cluster: &Cluster, model: &Model) {
    refusals(cluster, model);
    for credential in model.valid.clone() {
        let outcome =
            cluster.credentials[&credential].gets(Verdict::Accepted, &cluster.desk, &api_of(&cluster.server));
        assert_eq!(outcome, Ok(()), "{credential:?} is valid");
    }
    // An agent decides about administrators by itself, and learns of a revocation some seconds later.
    let revoked = model
        .stored
        .revoked
        .iter()
        .map(|credential| (*credential, Verdict::Refused));
    let valid = model
        .valid
        .clone()
        .into_iter()
        .map(|credential| (credential, Verdict::Accepted));
    for (user, verdict) in revoked
        .chain(valid)
        .filter(|((holder, _), _)| *holder == Holder::User)
    {
        wait(&format!("the agent's answer to {user:?}"), || {
            cluster.credentials[&user].gets(verdict, &cluster.desk, &agent_of(&cluster.worker))
        });
    }
}

fn copies(cluster: &Cluster) {
    for request in cluster.bucket.iter().flat_map(|bucket| bucket.requests()) {
        let is_own = request.source.to_string() == cluster.server.address;
        assert!(
            is_own || !request.is_write(),
            "a copy has changed {} in the bucket",
            request.path
        );
    }
    let Some(copy) = &cluster.copy else { return };
    for url in [api_of(&cluster.server), agent_of(&cluster.worker)] {
        let outcome = Proof::for_administrator(copy).gets(Verdict::Refused, copy, &url);
        assert_eq!(
            outcome,
            Ok(()),
            "the original must refuse the copy's administrator"
        );
    }
    let api = Api::new(copy);
    let node = format!("nodes/{}", cluster.worker.name());
    let addresses = api.get(&node)["status"]["addresses"].to_string();
    assert!(
        !addresses.contains(&cluster.worker.address),
        "the copy has the worker's address: {addresses}"
    );
    let pods = api.attempt(Method::GET, &format!("{node}/proxy/pods"), None);
    assert!(pods.is_err(), "the copy reaches the worker: {pods:?}");
}
