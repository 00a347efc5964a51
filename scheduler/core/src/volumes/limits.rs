//! NodeVolumeLimits: how many volumes of each storage driver a node can have.
//! Source: `nodevolumelimits/csi.go` (1.36).

use super::Volumes;
use crate::cluster::{Cluster, NodeSlot};
use crate::pod_info::PodInfo;
use k8s_openapi::api::storage::v1::{CSINode, VolumeAttachment};
use kuberules::csi_migration::serving_provisioner;
use std::collections::{BTreeMap, BTreeSet};

/// The limits of one node's drivers. A driver without a limit accepts any number of volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits(BTreeMap<String, usize>);

impl Limits {
    pub fn new(node: &CSINode) -> Self {
        let drivers = node.spec.drivers.iter();
        let limits = drivers.filter_map(|driver| {
            let count = driver.allocatable.as_ref()?.count?;
            Some((driver.name.clone(), usize::try_from(count).unwrap_or(0)))
        });
        Self(limits.collect())
    }
}

/// A VolumeAttachment. It counts against the limit until it is deleted, also after its pods have left.
#[derive(Debug, Clone)]
pub struct Attachment {
    node: String,
    driver: String,
    /// The name of the PV; empty for a volume without one.
    volume: String,
}

impl Attachment {
    pub fn new(attachment: VolumeAttachment) -> Self {
        Self {
            node: attachment.spec.node_name,
            driver: attachment.spec.attacher,
            volume: attachment.spec.source.persistent_volume_name.unwrap_or_default(),
        }
    }
}

impl Volumes {
    /// Applies a change of the VolumeAttachment `name`.
    pub fn replace_attachment(&mut self, name: &str, old: Option<&Attachment>, new: Option<&Attachment>) {
        if let Some(old) = old
            && let Some(on_node) = self.attachments.get_mut(&old.node)
        {
            on_node.remove(name);
            if on_node.is_empty() {
                self.attachments.remove(&old.node);
            }
        }
        if let Some(new) = new {
            let on_node = self.attachments.entry(new.node.clone()).or_default();
            on_node.insert(name.to_owned(), new.clone());
        }
    }

    /// Whether adding the pod's volumes to the node would exceed a driver's limit.
    /// Volumes already there count once.
    pub(crate) fn exceed_limits(&self, cluster: &Cluster, slot: NodeSlot, pod: &PodInfo) -> bool {
        let limits = self.limits.get(cluster.node_name(slot));
        let Some(Limits(limits)) = limits.filter(|limits| !limits.0.is_empty()) else {
            return false;
        };
        let mut volumes: BTreeSet<(&str, String)> = cluster
            .pods_on(slot)
            .flat_map(|placed| self.driver_volumes(&placed.info))
            .chain(self.attached_to(cluster.node_name(slot)))
            .collect();
        let new: BTreeSet<(&str, String)> = self.driver_volumes(pod).collect();
        let growing: BTreeSet<&str> = new.difference(&volumes).map(|(driver, _)| *driver).collect();
        volumes.extend(new);
        growing.into_iter().any(|driver| {
            let count = volumes.iter().filter(|(other, _)| *other == driver).count();
            limits.get(driver).is_some_and(|most| count > *most)
        })
    }

    /// The drivers and volumes of the node's VolumeAttachments.
    fn attached_to(&self, node: &str) -> impl Iterator<Item = (&str, String)> {
        let attachments = self.attachments.get(node).into_iter().flat_map(BTreeMap::values);
        attachments.filter_map(|attachment| {
            let (_, handle) = self.volumes.get(&attachment.volume)?.handle.as_ref()?;
            Some((attachment.driver.as_str(), handle.clone()))
        })
    }

    /// The drivers and volumes of the pod's claims.
    /// A volume that doesn't exist yet is identified by its claim.
    fn driver_volumes(&self, pod: &PodInfo) -> impl Iterator<Item = (&str, String)> {
        pod.claims.iter().filter_map(|name| {
            let key = format!("{}/{name}", pod.namespace);
            let claim = self.claims.get(&key)?;
            match self.volumes.get(&claim.volume) {
                Some(volume) => {
                    let (driver, handle) = volume.handle.as_ref()?;
                    Some((driver.as_str(), handle.clone()))
                }
                None => Some((
                    serving_provisioner(&self.classes.get(&claim.class)?.provisioner),
                    key,
                )),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Attachment, Limits};
    use crate::{Claim, Cluster, NodeInfo, PodInfo, Volume, Volumes, schedule};
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn read<T: serde::de::DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).expect("an object")
    }

    #[test]
    fn in_tree_volumes_and_classes_have_the_limit_and_the_zones_of_their_driver() {
        let mut volumes = Volumes::default();
        let volume = Volume::new(&read(
            json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "a"}},
            "spec": {"awsElasticBlockStore": {"volumeID": "aws://a/vol-7"}}}),
        ));
        for (zone, is_reached) in [("a", true), ("b", false)] {
            let labels = read(json!({"topology.ebs.csi.aws.com/zone": zone}));
            assert_eq!(volume.reaches("n1", &labels), is_reached);
        }
        volumes.volumes.insert("disk".to_owned(), volume);
        let class = crate::Class::new(&read(json!({"provisioner": "kubernetes.io/aws-ebs"})));
        volumes.classes.insert("gp2".to_owned(), class);
        for (key, spec) in [
            ("d/old", json!({"volumeName": "disk"})),
            ("d/new", json!({"storageClassName": "gp2"})),
        ] {
            volumes
                .claims
                .insert(key.to_owned(), Claim::new(&read(json!({"spec": spec}))));
        }
        let mounts =
            ["old", "new"].map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
        let pod = PodInfo::new(&read(
            json!({"metadata": {"namespace": "d"}, "spec": {"volumes": mounts}}),
        ));
        let drivers: Vec<&str> = volumes.driver_volumes(&pod).map(|(driver, _)| driver).collect();
        assert_eq!(drivers, ["ebs.csi.aws.com"; 2]);
    }

    #[test]
    fn a_node_gets_as_many_volumes_of_a_driver_as_it_takes() {
        let mut volumes = Volumes::default();
        for name in ["a", "b", "c"] {
            let volume = json!({"spec": {"csi": {"driver": "example.com", "volumeHandle": name}}});
            volumes
                .volumes
                .insert(name.to_owned(), Volume::new(&read(volume)));
            let claim = json!({"spec": {"volumeName": name}, "status": {"phase": "Bound"}});
            let key = format!("default/{name}");
            volumes.claims.insert(key, Claim::new(&read(claim)));
        }
        let drivers = json!([{"name": "example.com", "nodeID": "n1", "allocatable": {"count": 2}}]);
        let node = read(json!({"metadata": {"name": "n1"}, "spec": {"drivers": drivers}}));
        volumes.limits.insert("n1".to_owned(), Limits::new(&node));
        let mut cluster = Cluster::default();
        let room = json!({"status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"}}});
        cluster.set_node("n1", NodeInfo::new(&read(room)));
        let user = |name: &str, claim: &str| {
            let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": claim}});
            let pod = json!({"metadata": {"name": name, "namespace": "default", "uid": name},
                "spec": {"containers": [{"name": "c"}], "volumes": [volume]}});
            Arc::new(PodInfo::new(&read(pod)))
        };
        cluster.assume(&user("first", "a"), "n1");
        cluster.assume(&user("second", "b"), "n1");
        let mut told = |pod| {
            let decision = schedule(&mut cluster, &volumes, &pod, None, |_| 0);
            decision.map_err(|no_fit| no_fit.diagnosis.message())
        };
        assert_eq!(told(user("same", "a")).as_deref(), Ok("n1"), "it's there already");
        assert_eq!(
            told(user("third", "c")).expect_err("full"),
            "0/1 nodes are available: 1 node(s) exceed max volume count."
        );

        cluster.remove_pod("default/second");
        let spec =
            json!({"attacher": "example.com", "nodeName": "n1", "source": {"persistentVolumeName": "b"}});
        let lingering = Attachment::new(read(json!({"spec": spec})));
        let mut fits = |volumes: &Volumes, claim: &str| {
            schedule(&mut cluster, volumes, &user("new", claim), None, |_| 0).is_ok()
        };
        volumes.replace_attachment("va", None, Some(&lingering));
        assert!(!fits(&volumes, "c") && fits(&volumes, "b"));
        volumes.replace_attachment("va", Some(&lingering), None);
        assert!(fits(&volumes, "c"));
    }
}
