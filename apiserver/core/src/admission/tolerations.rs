//! Adds default tolerations for failing nodes to pods, and taints new nodes as not ready.
//! Follows `plugin/pkg/admission/{defaulttolerationseconds,nodetaint}`.

use super::{Context, Operation, Outcome, Request};
use jsontree::{Value, json};
use kubeview::View;
use kubeview::core_v1::{Node, NodeSpec, Pod, PodSpec};

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// Upstream's default `tolerationSeconds` for both not-ready and unreachable nodes.
const UPSTREAM_SECONDS: i64 = 300;

/// The default `tolerationSeconds` for not-ready and unreachable nodes.
///
/// The [`Default`] values apply only to pods of ReplicaSets; other pods get upstream's 300 s. A value that an
/// administrator has changed applies to all pods. The taint eviction controller also depends on
/// the default values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultTolerations {
    /// `--default-not-ready-toleration-seconds`, for nodes that send heartbeats but aren't ready.
    /// It must be long enough that a restart of the container runtime evicts no pods.
    pub not_ready_seconds: i64,
    /// `--default-unreachable-toleration-seconds`. This time starts to run only after the node has sent no
    /// heartbeat for the whole grace period of the node lifecycle controller.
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

pub(super) fn mutate(request: &Request<'_>, pod: &mut Value, context: &mut Context<'_>) -> Outcome {
    if !request.is("", "pods") || !matches!(request.operation, Operation::Create | Operation::Update) {
        return Ok(());
    }
    let mut pod = Pod::edit(pod);
    let is_replica = pod.view().metadata().owner_references().iter().any(|owner| {
        owner.controller() == Some(true) && owner.kind() == "ReplicaSet" && owner.api_version() == "apps/v1"
    });
    let Some(mut spec) = pod.spec().present() else {
        return Ok(());
    };
    let chosen = context.tolerations;
    let short = DefaultTolerations::default();
    for (key, chosen, short) in [
        (NOT_READY, chosen.not_ready_seconds, short.not_ready_seconds),
        (UNREACHABLE, chosen.unreachable_seconds, short.unreachable_seconds),
    ] {
        let seconds = if is_replica || chosen != short {
            chosen
        } else {
            UPSTREAM_SECONDS
        };
        let tolerated = spec.view().tolerations().iter().any(|toleration| {
            ["", key].contains(&toleration.key()) && matches!(toleration.effect(), "" | "NoExecute")
        });
        if !tolerated {
            spec.list_mut(PodSpec::TOLERATIONS).push(
                json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}),
            );
        }
    }
    Ok(())
}

pub(super) fn taint_new_node(request: &Request<'_>, node: &mut Value, _: &mut Context<'_>) -> Outcome {
    if !request.creates("", "nodes") {
        return Ok(());
    }
    let mut taints = Node::new(node).spec().taints().iter();
    if !taints.any(|taint| taint.key() == NOT_READY && taint.effect() == "NoSchedule") {
        let taint = json!({"key": NOT_READY, "effect": "NoSchedule"});
        Node::edit(node).spec().list_mut(NodeSpec::TAINTS).push(taint);
    }
    Ok(())
}
