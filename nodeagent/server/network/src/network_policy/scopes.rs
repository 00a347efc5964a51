//! Saves to disk which pods the NetworkPolicies select.
//! Static pods need this to start while no API server responds.

use disk::Checkpoint;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kubeclient::Store;
use nodeagent_core::PolicyScope;
use nodeagent_server_runtime::context::Context;
use std::path::Path;

const FILE: &str = "policy-scopes.json";
const REMEDY: &str =
    "the agent rebuilds it when an API server responds; remove it to start static pods before that";

pub fn file(data_dir: &Path) -> Checkpoint<Vec<PolicyScope>> {
    Checkpoint::new(data_dir.join(FILE), REMEDY)
}

#[derive(Default)]
pub(super) struct Scopes {
    /// The set of pods that each policy selects. `None` while the saved file can't be read.
    known: Option<Vec<PolicyScope>>,
    is_saved: bool,
}

impl Scopes {
    pub fn may_select(&self, pod: &Pod) -> bool {
        self.known
            .as_ref()
            .is_none_or(|scopes| scopes.iter().any(|scope| scope.selects(pod)))
    }

    /// Updates and saves the scopes once `policies` are synced. Until then, loads them from the file.
    pub async fn update(&mut self, context: &Context, policies: &Store<NetworkPolicy>) {
        if context.config.static_pods.is_none() {
            return;
        }
        let file = file(&context.config.data_dir);
        if !policies.is_synced() {
            if self.known.is_none() {
                match context.host.load_state(&file).await {
                    Ok(scopes) => self.known = Some(scopes.unwrap_or_default()),
                    Err(error) => tracing::warn!(%error, "failed to load the scopes of NetworkPolicies"),
                }
            }
            return;
        }
        let scopes: Vec<PolicyScope> = policies
            .list()
            .iter()
            .map(|policy| PolicyScope::from_policy(policy))
            .collect();
        if self.is_saved && self.known.as_ref() == Some(&scopes) {
            return;
        }
        let saved = context.host.save_state(&file, &scopes).await;
        if let Err(error) = &saved {
            tracing::warn!(%error, "failed to save the scopes of NetworkPolicies");
        }
        *self = Self {
            known: Some(scopes),
            is_saved: saved.is_ok(),
        };
    }
}
