//! A service account can limit its pods to the Secrets that it lists. Follows `limitSecretReferences` in
//! `plugin/pkg/admission/serviceaccount/admission.go`, which exempts projected volumes and the Secrets of volume
//! drivers.

use super::Request;
use crate::pod::{self, Kind, Location};
use crate::status::ApiError;
use crate::tree;
use serde_json::Value;
use std::collections::BTreeSet;

const ENFORCE: &str = "kubernetes.io/enforce-mountable-secrets";

/// Checks a new pod, or only the ephemeral containers of an existing one.
pub(super) fn check(request: &Request<'_>, pod: &Value, account: &Value) -> Result<(), ApiError> {
    if !matches!(
        tree::annotation(account, ENFORCE),
        Some("1" | "t" | "T" | "true" | "True" | "TRUE")
    ) {
        return Ok(());
    }
    let listed = |field: &str| -> BTreeSet<&str> {
        tree::list(account, &[field])
            .iter()
            .map(|secret| tree::text(secret, &["name"]))
            .collect()
    };
    let (mountable, for_images) = (listed("secrets"), listed("imagePullSecrets"));
    for reference in pod::references(pod) {
        let is_ephemeral = matches!(
            reference.location,
            Location::Environment {
                list: "ephemeralContainers",
                ..
            }
        );
        if reference.kind != Kind::Secret || (request.old.is_some() && !is_ephemeral) {
            continue;
        }
        let name = &*reference.name;
        let (field, what) = match reference.location {
            Location::PullSecret { index } if !for_images.contains(name) => {
                (format!("imagePullSecrets[{index}].name"), "imagePullSecret")
            }
            Location::Volume { source: "secret" } if !mountable.contains(name) => {
                ("volume with secret.secretName".to_owned(), "secret")
            }
            Location::Environment {
                list,
                container,
                variable,
            } if !mountable.contains(name) => {
                let kind = match list {
                    "initContainers" => "init container",
                    "ephemeralContainers" => "ephemeral container",
                    _ => "container",
                };
                let by = variable.map_or_else(|| "envFrom".to_owned(), |name| format!("envVar {name}"));
                (
                    format!("{kind} {container} with {by} referencing secret.secretName"),
                    "secret",
                )
            }
            _ => continue,
        };
        return Err(request.forbidden(format!(
            "{field}=\"{name}\" is not allowed because service account {} does not reference that {what}",
            tree::name(account)
        )));
    }
    Ok(())
}
