//! At most one pod with a given name runs at a time. This matters most for the ordinals of a StatefulSet.
//!
//! Source: promise 3 of `ARCHITECTURE.md`; `docs/tasks/run-application/force-delete-stateful-set-pod` of
//! Kubernetes, "at most one semantics".

use crate::Breach;
use std::collections::BTreeMap;
use std::time::Duration;

/// Checks the pods that run at this moment, each as its node and `NAMESPACE/NAME`.
pub fn check<'a>(pods: impl IntoIterator<Item = (&'a str, String)>, now: Duration) -> Result<(), Breach> {
    let mut running: BTreeMap<String, &str> = BTreeMap::new();
    for (node, pod) in pods {
        if let Some(other) = running.insert(pod.clone(), node)
            && other != node
        {
            return Err(Breach::new(
                "at most one pod with a given name runs",
                format!("{pod} runs on {other} and on {node} at {now:.1?}"),
            ));
        }
    }
    Ok(())
}
