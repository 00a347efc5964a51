//! Adds default tolerations for failing nodes to pods, and taints new nodes as not ready.
//! Follows `plugin/pkg/admission/{defaulttolerationseconds,nodetaint}`.

use super::service_account::push;
use super::{Context, Operation, Request};
use crate::status::ApiError;
use crate::tree;
use serde_json::{Value, json};

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// Upstream's default for both tolerations.
const UPSTREAM_SECONDS: i64 = 300;

/// The default `tolerationSeconds` for not-ready and unreachable nodes.
///
/// The [`Default`] values apply only to pods of ReplicaSets; other pods get upstream's 300 s. A value that an
/// administrator has changed applies to all pods. The taint eviction controller also depends on the default values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultTolerations {
    /// `--default-not-ready-toleration-seconds`, for nodes that send heartbeats but aren't ready. It must be long
    /// enough that a restart of the container runtime evicts no pods.
    pub not_ready_seconds: i64,
    /// `--default-unreachable-toleration-seconds`. This starts only after the node has sent no heartbeat for the whole
    /// grace period of the node lifecycle controller.
    pub unreachable_seconds: i64,
}

impl Default for DefaultTolerations {
    fn default() -> Self {
        Self {
            not_ready_seconds: 30,
            unreachable_seconds: 4,
        }
    }
}

pub(super) fn mutate(
    request: &Request<'_>,
    pod: &mut Value,
    context: &mut Context<'_>,
) -> Result<(), ApiError> {
    if !request.is("", "pods") || !matches!(request.operation, Operation::Create | Operation::Update) {
        return Ok(());
    }
    let is_replica = tree::list(pod, &["metadata", "ownerReferences"])
        .iter()
        .any(|owner| {
            owner["controller"] == true && owner["kind"] == "ReplicaSet" && owner["apiVersion"] == "apps/v1"
        });
    let Some(spec) = tree::at_mut(pod, &["spec"]) else {
        return Ok(());
    };
    let (chosen, short) = (context.tolerations, DefaultTolerations::default());
    for (key, chosen, short) in [
        (NOT_READY, chosen.not_ready_seconds, short.not_ready_seconds),
        (UNREACHABLE, chosen.unreachable_seconds, short.unreachable_seconds),
    ] {
        let seconds = if is_replica || chosen != short {
            chosen
        } else {
            UPSTREAM_SECONDS
        };
        let tolerated = tree::list(spec, &["tolerations"]).iter().any(|toleration| {
            let (over, effect) = (
                tree::text(toleration, &["key"]),
                tree::text(toleration, &["effect"]),
            );
            (over.is_empty() || over == key) && (effect.is_empty() || effect == "NoExecute")
        });
        if !tolerated {
            push(
                spec,
                "tolerations",
                json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}),
            );
        }
    }
    Ok(())
}

pub(super) fn taint_new_node(
    request: &Request<'_>,
    node: &mut Value,
    _: &mut Context<'_>,
) -> Result<(), ApiError> {
    if !request.creates("", "nodes") {
        return Ok(());
    }
    tree::ensure_map(node, &["spec"]);
    let Some(spec) = tree::at_mut(node, &["spec"]) else {
        return Ok(());
    };
    let tainted = tree::list(spec, &["taints"]).iter().any(|taint| {
        tree::text(taint, &["key"]) == NOT_READY && tree::text(taint, &["effect"]) == "NoSchedule"
    });
    if !tainted {
        push(spec, "taints", json!({"key": NOT_READY, "effect": "NoSchedule"}));
    }
    Ok(())
}
