//! Static pods: manifests in a directory of the machine, which run independently of the cluster.
//!
//! Invariants:
//! - Changing a manifest, apart from comments and formatting, replaces its pod.
//!   The old pod ends before the new one starts.
//! - While the directory can't be read, the static pods stay as they are.
//!
//! Follows kubelet `pkg/kubelet/config/{file.go,common.go}` (1.36).

use super::manager::PodManager;
use anyhow::{Context as _, ensure};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Pod, PodStatus, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubeclient::{Writer, object_key};
use nodeagent_core::CONFIG_SOURCE;
use nodeagent_server_runtime::context::Context;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep};

/// How often the directory is read.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const HASH: &str = "kubernetes.io/config.hash";
/// The priority of static pods. It equals `system-node-critical`, because a static pod can't move
/// to another node.
const PRIORITY: i32 = 2_000_001_000;

/// Keeps `statics` in sync with the manifest directory, until dropped.
pub fn watch_manifests(
    context: Arc<Context>,
    manager: Arc<PodManager>,
    statics: Arc<Writer<Pod>>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(dir) = context.config.static_pods.clone() else {
            statics.replace(Vec::new());
            return std::future::pending().await;
        };
        let existing = loop {
            match context.list_pods().await {
                Ok(pods) => break pods.into_keys().collect(),
                Err(_) => sleep(CHECK_INTERVAL).await,
            }
        };
        let pods = statics.store();
        let mut problems = BTreeSet::new();
        let mut texts = BTreeMap::new();
        let mut ticks = interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let read = match read(&context, &dir, &existing, &texts).await {
                Ok(read) => read,
                Err(error) if error.kind() == io::ErrorKind::NotFound => Manifests::default(),
                Err(error) => {
                    tracing::warn!(%error, "failed to read the static pod manifests in {}", dir.display());
                    continue;
                }
            };
            for problem in read.problems.difference(&problems) {
                tracing::warn!("{problem}");
            }
            (problems, texts) = (read.problems, read.texts);
            if !pods.is_synced() {
                statics.replace(read.pods.into_values().collect());
                continue;
            }
            let same = |pod: &Pod| {
                let wanted = read.pods.get(&object_key(pod));
                wanted.is_some_and(|wanted| wanted.metadata.uid == pod.metadata.uid)
            };
            for gone in pods.list().iter().filter(|pod| !same(pod)) {
                statics.delete(gone);
            }
            for (key, pod) in read.pods {
                let (namespace, name) = key.split_once('/').unwrap_or_default();
                let is_there = manager.find(namespace, name).is_some();
                if pods.get(&key).is_none() && !is_there {
                    statics.apply(pod);
                }
            }
        }
    })
}

#[derive(Default)]
struct Manifests {
    /// The valid pods by `namespace/name`.
    pods: BTreeMap<String, Pod>,
    /// The errors of invalid manifests, and the ignored parts of valid ones.
    problems: BTreeSet<String>,
    /// The contents of the files, by name.
    texts: BTreeMap<String, Vec<u8>>,
}

/// A file that can't be read keeps its `last` contents, because ending its pod would delete the
/// pod's volumes.
async fn read(
    context: &Context,
    dir: &Path,
    existing: &BTreeSet<String>,
    last: &BTreeMap<String, Vec<u8>>,
) -> io::Result<Manifests> {
    // A static pod may be privileged, so whoever can write a manifest is root.
    if context
        .host
        .status(dir)
        .await?
        .is_some_and(|status| status.is_writable_by_all)
    {
        return Err(io::Error::other(
            "every user of the machine can write to that directory",
        ));
    }
    let mut found = Manifests::default();
    let mut names = context.host.list_directory(dir).await?;
    names.sort();
    for name in names.iter().filter(|name| !name.starts_with('.')) {
        let path = dir.join(name);
        let text = match context.host.read_file(&path).await {
            Ok(text) => text,
            // Skip subdirectories, and files that have just been removed.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::IsADirectory | io::ErrorKind::NotFound
                ) =>
            {
                continue;
            }
            Err(error) => {
                found
                    .problems
                    .insert(format!("failed to read {}: {error}", path.display()));
                let Some(text) = last.get(name) else { continue };
                text.clone()
            }
        };
        found.texts.insert(name.clone(), text.clone());
        match pod(&text, &path, &context.config.node_name, existing) {
            Ok(yaml::Object {
                value: mut pod,
                ignored,
            }) => {
                pod.metadata.creation_timestamp = Some(Time(context.now()));
                let ignored = ignored
                    .iter()
                    .map(|part| format!("a part of {} is ignored: {part}", path.display()));
                found.problems.extend(ignored);
                let key = object_key(&pod);
                match found.pods.entry(key) {
                    Entry::Vacant(entry) => {
                        entry.insert(pod);
                    }
                    Entry::Occupied(entry) => {
                        let text = format!(
                            "{}: pod {} is already defined in another file",
                            path.display(),
                            entry.key()
                        );
                        found.problems.insert(text);
                    }
                }
            }
            Err(problem) => {
                found.problems.insert(format!("{}: {problem:#}", path.display()));
            }
        }
    }
    Ok(found)
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TypeMeta {
    api_version: String,
    kind: String,
}

/// Parses a manifest into this node's static pod. `existing` holds the UIDs of the pods that the
/// agent found at startup.
fn pod(
    text: &[u8],
    path: &Path,
    node: &str,
    existing: &BTreeSet<String>,
) -> anyhow::Result<yaml::Object<Pod>> {
    let TypeMeta { api_version, kind } = yaml::from_slice(text)?;
    ensure!(
        kind == "Pod" && api_version == "v1",
        "the manifest is not a Pod with apiVersion v1"
    );
    let mut manifest = yaml::object_from_slice::<Pod>(text)?;
    let pod = &mut manifest.value;
    let uid_of = |content: &[u8]| {
        let mut hash = Sha256::new();
        for part in [node.as_bytes(), path.as_os_str().as_encoded_bytes(), content] {
            hash.update(part);
            hash.update([0_u8]);
        }
        hex::encode(&hash.finalize()[..16])
    };
    // A stored pod may have the hash of the manifest's raw text as its UID, also after reboots.
    // It keeps that UID, because a new one would replace the pod and its volumes.
    let mut uid = uid_of(text);
    if !existing.contains(&uid) {
        uid = uid_of(&serde_json::to_vec(pod)?);
    }
    let meta = &mut pod.metadata;
    let name = meta.name.as_deref().filter(|name| !name.is_empty());
    let name = name.context("metadata.name is missing")?;
    // Append the node's name, because several nodes may have the same manifest and pod names must be unique.
    meta.name = Some(format!("{name}-{}", node.to_ascii_lowercase()));
    if meta.namespace.as_deref().is_none_or(str::is_empty) {
        meta.namespace = Some("default".to_owned());
    }
    let annotations = meta.annotations.get_or_insert_default();
    annotations.insert(CONFIG_SOURCE.to_owned(), "file".to_owned());
    annotations.insert(HASH.to_owned(), uid.clone());
    meta.uid = Some(uid);
    meta.resource_version = None;
    let spec = pod.spec.as_mut().filter(|spec| !spec.containers.is_empty());
    let spec = spec.context("spec.containers is missing")?;
    spec.node_name = Some(node.to_owned());
    spec.priority.get_or_insert(PRIORITY);
    spec.tolerations.get_or_insert_default().push(Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    });
    pod.status = Some(PodStatus {
        phase: Some("Pending".to_owned()),
        ..PodStatus::default()
    });
    Ok(manifest)
}

#[cfg(test)]
mod tests {
    use super::pod;
    use nodeagent_core::is_static;
    use std::collections::BTreeSet;
    use std::path::Path;

    const MANIFEST: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: vip}\n\
                            spec: {hostNetwork: true, containers: [{name: c, image: vip:1}]}\n";

    #[test]
    fn a_manifest_is_a_pod_of_its_node_and_another_one_when_it_changes() {
        let read = |text: &str| {
            pod(
                text.as_bytes(),
                Path::new("/m/vip.yaml"),
                "Node-1",
                &BTreeSet::new(),
            )
            .map(|manifest| manifest.value)
            .map_err(|error| error.to_string())
        };
        let first = read(MANIFEST).expect("a pod");
        assert_eq!(first.metadata.name.as_deref(), Some("vip-node-1"));
        assert_eq!(first.metadata.namespace.as_deref(), Some("default"));
        assert!(is_static(&first));
        assert_eq!(read(MANIFEST).as_ref(), Ok(&first));
        let changed = read(&MANIFEST.replace("vip:1", "vip:2")).expect("a pod");
        assert_ne!(changed.metadata.uid, first.metadata.uid);
        let rewritten = format!(
            "# A comment.\n{}",
            MANIFEST.replace("{name: vip}", "\n  name: 'vip'")
        );
        assert_eq!(read(&rewritten), Ok(first));
        let odd = MANIFEST.replace(
            "{name: vip}",
            "\n  name: vip\n  namespace: ''\n  annotations:\n    a:",
        );
        let odd = read(&odd).expect("a pod").metadata;
        assert_eq!(odd.namespace.as_deref(), Some("default"));
        assert_eq!(odd.annotations.expect("annotations")["a"], "");
    }

    #[test]
    fn a_pod_that_an_earlier_release_started_keeps_its_uid() {
        let uid = "1cc53866e5ec2a5151ca2fbcf105471f".to_owned();
        let read = pod(MANIFEST.as_bytes(), Path::new("/m/p"), "n", &[uid.clone()].into());
        assert_eq!(read.expect("a pod").value.metadata.uid, Some(uid));
    }

    #[test]
    fn an_invalid_pod_manifest_is_rejected_with_the_reason() {
        for (text, said) in [
            (MANIFEST.replace("kind: Pod", "kind: Service"), "not a Pod"),
            (MANIFEST.replace("{name: vip}", "{}"), "metadata.name"),
            (
                MANIFEST.replace("[{name: c, image: vip:1}]", "[]"),
                "spec.containers",
            ),
            ("a: [".to_owned(), "line"),
            (
                MANIFEST.replace("name: c", "name: c, args: secret"),
                "line 4: spec.containers[0].args: expected a list, found a string",
            ),
        ] {
            let error = pod(text.as_bytes(), Path::new("/m/x"), "n", &BTreeSet::new()).expect_err("invalid");
            assert!(error.to_string().contains(said), "{error}");
        }
    }

    #[test]
    fn a_manifest_is_read_by_upstreams_rules() {
        let text = "\u{feff}apiVersion: v1
kind: Pod
metadata: {name: p, creationTimestamp: null}
spec:
  hostNetwork: yes
  volumes: [{name: v, downwardAPI: {defaultMode: 0644}}]
  containers:
  - {name: a, securityContext: &s {runAsUser: 1000}, args: [no, 0123], resources: {limits: {cpu: 0.5}}}
  - {name: b, securityContext: {<<: *s, readOnlyRootFilesystem: true}, readinessProbe: {tcpSocket: {port: on}}}
---
";
        for bytes in [
            Vec::from(text),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            let manifest = pod(&bytes, Path::new("/m/p"), "n", &BTreeSet::new()).expect("a pod");
            assert_eq!(manifest.ignored, []);
            let spec = serde_json::json!(manifest.value.spec);
            let first = &spec["containers"][0];
            let second = &spec["containers"][1];
            assert_eq!(spec["hostNetwork"], true);
            assert_eq!(spec["volumes"][0]["downwardAPI"]["defaultMode"], 0o644);
            assert_eq!(first["args"], serde_json::json!(["no", "0123"]));
            assert_eq!(first["resources"]["limits"]["cpu"], "0.5");
            assert_eq!(second["securityContext"]["runAsUser"], 1000);
            assert_eq!(second["readinessProbe"]["tcpSocket"]["port"], "on");
        }
    }
}
