//! The machines of a sequence: a server, a worker, the operator's own with the bucket, and a spare one.

use super::api::{Api, text};
use super::credentials::Proof;
use super::model::{App, Credential, Model, Objects, Source, Step, Volume};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::Method;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::json;
use std::collections::BTreeMap;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use test_harness::paths;
use test_harness::s3::S3;
use test_harness::{Lan, Machine, wait};

pub const CLUSTER_FILE: &str = "/var/backups/cluster.yaml";
pub const PASSPHRASE: &str = "/var/backups/passphrase";
const S3_CREDENTIALS: &str = "/var/backups/credentials";
const ENCRYPTION: &str = "/etc/trireme/providers.yaml";
const BUCKET: &str = "s3://backups/production";

pub struct Cluster {
    pub server: Machine,
    pub worker: Machine,
    /// The copy of the last rehearsal. It keeps running, so that later steps see what it does late.
    pub copy: Option<Machine>,
    pub bucket: Option<S3>,
    pub desk: Machine,
    pub lan: Lan,
    pub credentials: BTreeMap<Credential, Proof>,
    /// The names of the PVs whose policy was changed.
    pub volumes: BTreeMap<Volume, String>,
}

impl Cluster {
    /// Starts the cluster, and moves the calling thread into its network for good.
    pub fn found(model: &Model) -> Self {
        let lan = Lan::new(program());
        let [server, worker, desk] = [1, 2, 3].map(|number| lan.machine(number));
        let network = std::fs::File::open(format!("/run/netns/{}", desk.name())).expect("a namespace");
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).expect("entered");
        let mut cluster = Self {
            server,
            worker,
            copy: None,
            bucket: model.has_bucket.then(|| test_harness::s3::serve_on(&desk)),
            desk,
            lan,
            credentials: BTreeMap::new(),
            volumes: BTreeMap::new(),
        };
        let objects = &model.stored.objects;
        equip(&cluster.server);
        if objects.own_key.is_some() {
            cluster.write_encryption_keys(&[objects.own_key]);
        }
        cluster.write_cluster_file(objects);
        cluster
            .server
            .start_until_ready(&format!("init --no-node --config {CLUSTER_FILE}"));
        cluster.join();
        cluster
    }

    pub fn api(&self) -> Api {
        Api::new(&self.server)
    }

    pub fn join(&mut self) {
        let token = self.server.trireme("token create");
        self.worker
            .start_until_ready(&format!("join {} --token {}", self.server.address, token.trim()));
    }

    pub fn write_cluster_file(&self, objects: &Objects) {
        let mut file = json!({"apiVersion": "trireme.io/v1", "kind": "Cluster", "nodes": {"max-pods": max_pods(objects)}});
        if objects.own_key.is_some() {
            file["servers"] = json!({"encryption-provider-config": ENCRYPTION});
        }
        if let Some(bucket) = &self.bucket {
            let s3 = json!({"url": BUCKET, "endpoint": bucket.endpoint, "credentials-file": S3_CREDENTIALS});
            file["backups"] = json!({"key-file": PASSPHRASE, "s3": s3});
        }
        put(&self.server, CLUSTER_FILE, file.to_string());
    }

    /// `None` stands for the provider `identity`.
    pub fn write_encryption_keys(&self, keys: &[Option<Step>]) {
        let providers: Vec<_> = keys
            .iter()
            .map(|key| match key {
                Some(step) => {
                    let secret = BASE64_STANDARD.encode(format!("{step:032}"));
                    json!({"aescbc": {"keys": [{"name": format!("key-{step}"), "secret": secret}]}})
                }
                None => json!({"identity": {}}),
            })
            .collect();
        let file = json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": providers}],
        });
        put(&self.server, ENCRYPTION, file.to_string());
    }

    /// Gives `machine` what a restore needs, and returns the command.
    pub fn prepare_restore(&self, machine: &Machine, source: Source) -> String {
        equip(machine);
        let from = match source {
            Source::File(step) => {
                let file = backup_file(step);
                put(
                    machine,
                    &file,
                    std::fs::read(self.server.path(&file)).expect("a backup"),
                );
                file
            }
            Source::Bucket => {
                let endpoint = &self.bucket.as_ref().expect("a bucket").endpoint;
                self.wait_for_bucket();
                format!("{BUCKET} --s3-endpoint {endpoint} --s3-credentials-file {S3_CREDENTIALS}")
            }
        };
        format!("restore {from} --key-file {PASSPHRASE} --no-node")
    }

    /// Waits until the bucket, if there is one, has all changes so far.
    pub fn wait_for_bucket(&self) {
        let Some(bucket) = &self.bucket else { return };
        let list = self.api().get("namespaces");
        let present: i64 = text(&list["metadata"]["resourceVersion"])
            .parse()
            .expect("a revision");
        let last_revision = |key: &String| {
            let name = key.strip_suffix(".changes")?.rsplit('/').next()?;
            name.split('-').next()?.parse::<i64>().ok()
        };
        wait("the changes in the bucket", || {
            let shipped = bucket.objects().keys().filter_map(last_revision).max();
            (shipped >= Some(present))
                .then_some(())
                .ok_or(format!("{shipped:?} of {present}"))
        });
    }

    /// Runs a pod that has the application's claim at `/data`, and returns its log.
    ///
    /// No pod stays, because a volume is safe from most mistakes while it is mounted.
    pub fn run_pod(&self, app: App, script: &str) -> String {
        let api = self.api();
        let account = format!("namespaces/{app}/serviceaccounts/default");
        api.get_until("a service account", &account, |account| !account.is_null());
        let pod = json!({"metadata": {"generateName": "visitor-"}, "spec": {
            "restartPolicy": "Never",
            "hostNetwork": true,
            "containers": [{
                "name": "shell",
                "image": "trireme/hello:1",
                "command": ["sh", "-c", script],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        }});
        let pod = api.send(Method::POST, &format!("namespaces/{app}/pods"), &pod);
        let path = format!("namespaces/{app}/pods/{}", text(&pod["metadata"]["name"]));
        api.get_until("a pod with the volume", &path, |pod| {
            pod["status"]["phase"] == "Succeeded"
        });
        let log = api
            .attempt(Method::GET, &format!("{path}/log"), None)
            .expect("the pod's log");
        api.delete(&path);
        log
    }
}

/// The program under test.
fn program() -> PathBuf {
    paths::trireme().into()
}

pub fn backup_file(step: Step) -> String {
    format!("/var/backups/{step}.backup")
}

pub fn max_pods(objects: &Objects) -> usize {
    100 + objects.settings
}

/// What a step writes: the value of a Secret, and both the name and the text of a file.
pub fn word(app: App, step: Step) -> String {
    format!("{app}-{step:02}")
}

fn equip(machine: &Machine) {
    put(machine, PASSPHRASE, "correct horse battery staple");
    put(machine, S3_CREDENTIALS, S3::CREDENTIALS);
}

fn put(machine: &Machine, file: &str, content: impl AsRef<[u8]>) {
    std::fs::write(machine.path(file), content).expect("written");
}
