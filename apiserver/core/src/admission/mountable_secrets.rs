//! A service account can limit its pods to the Secrets that it lists. Follows `limitSecretReferences` in
//! `plugin/pkg/admission/serviceaccount/admission.go`, which exempts projected volumes and the
//! Secrets of volume drivers.

use super::Request;
use apiserver_objects_core::pod::{self, Kind, Location};
use apiserver_objects_core::status::ApiError;
use jsontree::Value;
use kubeview::core_v1::{PodSpec, ServiceAccount, Volume};
use std::collections::BTreeSet;

const ENFORCE: &str = "kubernetes.io/enforce-mountable-secrets";
const INIT_CONTAINERS: &str = PodSpec::INIT_CONTAINERS.name();
const EPHEMERAL_CONTAINERS: &str = PodSpec::EPHEMERAL_CONTAINERS.name();
const SECRET_VOLUME: &str = Volume::SECRET.name();

/// Checks a new pod, or only the ephemeral containers of an existing one.
pub(super) fn check(request: &Request<'_>, pod: &Value, account: ServiceAccount<'_>) -> Result<(), ApiError> {
    if !matches!(
        account.metadata().annotations().get(ENFORCE),
        Some("1" | "t" | "T" | "true" | "True" | "TRUE")
    ) {
        return Ok(());
    }
    let mountable: BTreeSet<_> = account.secrets().iter().map(|secret| secret.name()).collect();
    let for_images: BTreeSet<_> = account
        .image_pull_secrets()
        .iter()
        .map(|secret| secret.name())
        .collect();
    for reference in pod::references(pod) {
        let is_ephemeral = matches!(
            reference.location,
            Location::Environment {
                list: EPHEMERAL_CONTAINERS,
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
            Location::Volume {
                source: SECRET_VOLUME,
            } if !mountable.contains(name) => ("volume with secret.secretName".to_owned(), "secret"),
            Location::Environment {
                list,
                container,
                variable,
            } if !mountable.contains(name) => {
                let kind = match list {
                    INIT_CONTAINERS => "init container",
                    EPHEMERAL_CONTAINERS => "ephemeral container",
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
            account.metadata().name()
        )));
    }
    Ok(())
}
