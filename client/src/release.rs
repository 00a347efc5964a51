//! `trireme release`: lifts the hold on namespaces of a restored copy.

use crate::cluster::Cluster;
use crate::confirmation::confirm;
use anyhow::Context as _;
use clap::Args;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, Pod, PodSpec, Volume};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use kuberules::folder_volumes::PROVISIONER;
use kuberules::hold;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use trireme_host::output::{printable, table};
use trireme_host::requests::bounded;

/// The kinds of volumes whose files exist only in the copy, or that stand for a PersistentVolume.
const PRIVATE_KINDS: [&str; 8] = [
    "configMap",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];
/// The fields that say where a volume is, in the order in which they are shown.
const LOCATION: [&str; 6] = [
    "driver",
    "volumeHandle",
    "server",
    "targetPortal",
    "volumeID",
    "path",
];

#[derive(Debug, Args)]
pub struct Release {
    /// Namespaces to release
    #[arg(value_name = "NAMESPACE", required_unless_present = "all_namespaces")]
    namespaces: Vec<String>,
    /// Release all that are held
    #[arg(short = 'A', long, conflicts_with = "namespaces")]
    all_namespaces: bool,
    /// Only list the shared volumes
    #[arg(long)]
    dry_run: bool,
    /// Don't ask for a confirmation
    #[arg(short, long)]
    yes: bool,
}

/// A volume whose files the original may use too.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SharedVolume {
    namespace: String,
    name: String,
    location: String,
}

pub async fn run(options: &Release, cluster: &dyn Cluster) -> anyhow::Result<()> {
    let client = cluster.connect()?.client;
    let api = Api::<Namespace>::all(client.clone());
    let held = held(&api, options).await?;
    if held.is_empty() {
        println!("There is nothing to release.");
        return Ok(());
    }
    let shared = shared_volumes(&client, &held)
        .await
        .context("failed to list the volumes")?;
    if shared.is_empty() {
        println!("No volume is shared with the original.");
    } else {
        println!("The original may use these volumes too. Pods of the copy will be able to write to them.");
        let rows = shared
            .into_iter()
            .map(|volume| [volume.namespace, volume.name, volume.location].map(|cell| printable(&cell)));
        print!("{}", table(["NAMESPACE", "VOLUME", "LOCATION"], rows));
    }
    println!(
        "The workloads keep their credentials for outside systems, and CronJobs make up their last missed run."
    );
    if options.dry_run {
        return Ok(());
    }
    if !options.yes {
        confirm(&format!("Release {}?", held.join(", ")))?;
    }
    let patch = Patch::Merge(json!({"metadata": {"labels": {hold::LABEL: null}}}));
    for name in held {
        let released = bounded(api.patch(&name, &PatchParams::default(), &patch)).await;
        released.with_context(|| format!("failed to release namespace {name}"))?;
        println!("namespace {name} released");
    }
    Ok(())
}

/// Returns those of the chosen namespaces that are held.
async fn held(api: &Api<Namespace>, options: &Release) -> anyhow::Result<Vec<String>> {
    let mut chosen = Vec::new();
    if options.all_namespaces {
        chosen = bounded(api.list(&ListParams::default()))
            .await
            .context("failed to list the namespaces")?
            .items;
    }
    for name in &options.namespaces {
        let namespace = bounded(api.get(name)).await;
        chosen.push(namespace.with_context(|| format!("failed to read namespace {}", printable(name)))?);
    }
    chosen.retain(|namespace| namespace.labels().contains_key(hold::LABEL));
    Ok(chosen.iter().map(Namespace::name_any).collect())
}

/// All other workloads have their pods already, although those have no node.
async fn shared_volumes(
    client: &kube::Client,
    namespaces: &[String],
) -> anyhow::Result<BTreeSet<SharedVolume>> {
    let all = ListParams::default();
    let persistent = bounded(Api::<PersistentVolume>::all(client.clone()).list(&all)).await?;
    let mut shared: BTreeSet<_> = persistent.iter().filter_map(claimed).collect();
    shared.retain(|volume| namespaces.contains(&volume.namespace));
    for namespace in namespaces {
        let pods = bounded(Api::<Pod>::namespaced(client.clone(), namespace).list(&all)).await?;
        let schedules = bounded(Api::<CronJob>::namespaced(client.clone(), namespace).list(&all)).await?;
        let templates = schedules.into_iter().filter_map(template);
        for spec in pods.into_iter().filter_map(|pod| pod.spec).chain(templates) {
            shared.extend(
                spec.volumes
                    .iter()
                    .flatten()
                    .filter_map(|volume| inline(namespace, volume)),
            );
        }
    }
    Ok(shared)
}

fn template(schedule: CronJob) -> Option<PodSpec> {
    schedule.spec.job_template.spec?.template.spec
}

/// The directories of the default class are on the original's nodes, which the copy can't reach.
fn claimed(volume: &PersistentVolume) -> Option<SharedVolume> {
    let provisioner = volume.annotations().get("pv.kubernetes.io/provisioned-by");
    let spec = volume
        .spec
        .as_ref()
        .filter(|_| provisioner.is_none_or(|name| name != PROVISIONER))?;
    let claim = spec.claim_ref.as_ref()?;
    let mut source = spec.clone();
    (source.capacity, source.claim_ref, source.node_affinity) = (None, None, None);
    Some(SharedVolume {
        namespace: claim.namespace.clone()?,
        name: format!("pvc/{}", claim.name.as_ref()?),
        location: location(&source)?,
    })
}

fn inline(namespace: &str, volume: &Volume) -> Option<SharedVolume> {
    Some(SharedVolume {
        namespace: namespace.to_owned(),
        name: volume.name.clone(),
        location: location(volume)?,
    })
}

/// Describes the one field of `volume` that is an object, which is its source. Returns `None` for a private one.
fn location(volume: &impl Serialize) -> Option<String> {
    let Value::Object(fields) = serde_json::to_value(volume).ok()? else {
        return None;
    };
    let (kind, source) = fields.iter().find(|(_, value)| value.is_object())?;
    let parts = LOCATION.iter().filter_map(|field| source[field].as_str());
    let words: Vec<_> = std::iter::once(kind.as_str()).chain(parts).collect();
    (!PRIVATE_KINDS.contains(&kind.as_str())).then(|| words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::{PROVISIONER, claimed, inline, json};

    #[test]
    fn every_volume_that_the_original_can_reach_is_listed() {
        let location = |source: serde_json::Value, provisioner: &str| {
            let mut spec = source;
            spec["claimRef"] = json!({"namespace": "shop", "name": "data"});
            spec["capacity"] = json!({"storage": "1Gi"});
            let volume = json!({"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": provisioner}}, "spec": spec});
            claimed(&serde_json::from_value(volume).unwrap()).map(|volume| volume.location)
        };
        assert_eq!(
            location(json!({"nfs": {"server": "nas", "path": "/a"}}), "").unwrap(),
            "nfs nas /a"
        );
        assert_eq!(
            location(json!({"csi": {"driver": "d", "volumeHandle": "h"}}), "d").unwrap(),
            "csi d h"
        );
        assert_eq!(location(json!({"local": {"path": "/v"}}), PROVISIONER), None);

        let location =
            |volume| inline("shop", &serde_json::from_value(volume).unwrap()).map(|volume| volume.location);
        assert_eq!(
            location(json!({"name": "v", "hostPath": {"path": "/mnt"}})).unwrap(),
            "hostPath /mnt"
        );
        assert_eq!(location(json!({"name": "v", "emptyDir": {}})), None);
    }
}
