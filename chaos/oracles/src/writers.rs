//! The pods that write to a `ReadWriteOnce` claim run on one node at a time.
//!
//! Source: `docs/concepts/storage/persistent-volumes` of Kubernetes, "Access Modes".

use crate::fields::{items, text};
use crate::{Breach, CLAIMS, PODS};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Pods and claims, each as `NAMESPACE/NAME`. A deleted pod stays known, because it may still run.
#[derive(Default)]
pub struct Writers {
    written: BTreeMap<String, Vec<String>>,
    exclusive: BTreeSet<String>,
}

impl Writers {
    /// Takes the object that is stored at `key`.
    pub fn note(&mut self, key: &str, object: &Value) {
        if let Some(claim) = key.strip_prefix(CLAIMS) {
            let modes = items(object, "/spec/accessModes");
            if modes.iter().any(|mode| mode == "ReadWriteMany")
                || modes.iter().all(|mode| mode == "ReadOnlyMany")
            {
                self.exclusive.remove(claim);
            } else {
                self.exclusive.insert(claim.to_owned());
            }
        } else if let Some(pod) = key.strip_prefix(PODS) {
            let namespace = pod.split('/').next().unwrap_or_default();
            let claims: Vec<_> = written_claims(object)
                .map(|claim| format!("{namespace}/{claim}"))
                .collect();
            if claims.is_empty() {
                self.written.remove(pod);
            } else {
                self.written.insert(pod.to_owned(), claims);
            }
        }
    }

    /// Checks the pods that run at this moment, each as its node and `NAMESPACE/NAME`.
    pub fn check(&self, running: &[(&str, String)], now: Duration) -> Result<(), Breach> {
        let mut users = BTreeMap::new();
        for (node, pod) in running {
            let claims = self.written.get(pod).into_iter().flatten();
            for claim in claims.filter(|claim| self.exclusive.contains(*claim)) {
                if let Some((other_node, other)) = users.insert(claim, (node, pod))
                    && other_node != node
                {
                    return Err(Breach::new(
                        "a ReadWriteOnce volume has writers on one node",
                        format!("{other} on {other_node} and {pod} on {node} use {claim} at {now:.1?}"),
                    ));
                }
            }
        }
        Ok(())
    }
}

fn written_claims(pod: &Value) -> impl Iterator<Item = &str> {
    let is_written = move |volume: &&Value| {
        let containers = items(pod, "/spec/containers")
            .iter()
            .chain(items(pod, "/spec/initContainers"));
        let mut uses = containers.flat_map(|one| {
            items(one, "/volumeMounts")
                .iter()
                .chain(items(one, "/volumeDevices"))
        });
        volume["persistentVolumeClaim"]["readOnly"] != true
            && uses.any(|used| used["name"] == volume["name"] && used["readOnly"] != true)
    };
    items(pod, "/spec/volumes")
        .iter()
        .filter(is_written)
        .map(|volume| text(volume, "/persistentVolumeClaim/claimName"))
        .filter(|claim| !claim.is_empty())
}

#[cfg(test)]
mod tests {
    use super::{CLAIMS, Duration, PODS, Writers};
    use serde_json::json;

    #[test]
    fn only_writers_of_an_exclusive_claim_on_two_nodes_are_a_breach() {
        for (mode, is_read_only, second_node, is_breach) in [
            ("ReadWriteOnce", false, "n2", true),
            ("ReadWriteOncePod", false, "n2", true),
            ("ReadWriteOnce", false, "n1", false),
            ("ReadWriteOnce", true, "n2", false),
            ("ReadWriteMany", false, "n2", false),
            ("ReadOnlyMany", false, "n2", false),
        ] {
            let pod = json!({"spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}],
                "containers": [{"volumeMounts": [{"name": "v", "readOnly": is_read_only}]}]}});
            let mut writers = Writers::default();
            writers.note(&format!("{CLAIMS}x/c"), &json!({"spec": {"accessModes": [mode]}}));
            writers.note(&format!("{PODS}x/a"), &pod);
            writers.note(&format!("{PODS}x/b"), &pod);
            let running = [("n1", "x/a".to_owned()), (second_node, "x/b".to_owned())];
            assert_eq!(
                writers.check(&running, Duration::ZERO).is_err(),
                is_breach,
                "{mode} on {second_node}"
            );
        }
    }
}
