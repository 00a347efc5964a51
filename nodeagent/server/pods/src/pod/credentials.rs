//! The credentials with which a pod's image is pulled: those in its pull Secrets, then those of the node.

use super::last_known::{LastKnown, patience};
use k8s_openapi::api::core::v1::Secret;
use nodeagent_core::{
    CredentialId, CredentialsError, DockerFormat, Keyring, PodModel, RegistryAuth, references, registry_of,
};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::image_records::PullCredentials;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

/// The maximum number of a pod's credentials that are tried for one image.
const MAX_CREDENTIALS: usize = 32;
/// A pod whose images are present must also start while its Secrets can't be read.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The Secret keys that hold credentials. The first one that exists is used.
const SECRET_KEYS: [(&str, DockerFormat); 2] = [
    (".dockerconfigjson", DockerFormat::ConfigJson),
    (".dockercfg", DockerFormat::Legacy),
];
/// The files in the kubelet directory that hold credentials. The first valid one is used.
const NODE_FILES: [(&str, DockerFormat); 2] = [
    ("config.json", DockerFormat::ConfigJson),
    (".dockercfg", DockerFormat::Legacy),
];

/// Warns of pull Secrets that are missing or invalid, before a pull needs them.
pub(super) async fn check_secrets(context: &Context, model: &PodModel, known: &LastKnown) {
    let _ = tokio::time::timeout(CHECK_TIMEOUT, pod_keyring(context, model, known)).await;
}

pub(super) async fn pod_keyring(
    context: &Context,
    model: &PodModel,
    known: &LastKnown,
) -> Keyring<Option<String>> {
    let mut missing = Vec::new();
    let mut keyring = Keyring::default();
    let mut seen = BTreeSet::new();
    let warn = |text: String| context.warn(model, None, "FailedToRetrieveImagePullSecret", &text);
    for name in references(model).pull_secrets {
        if name.is_empty() || !seen.insert(name.clone()) {
            continue;
        }
        match known
            .read(
                &name,
                patience(context),
                context.objects.secret(&model.namespace, &name),
            )
            .await
        {
            Ok(Some(secret)) => {
                if let Err(error) = add(&mut keyring, &secret) {
                    warn(format!("Unable to use image pull secret {name}: {error}"));
                }
            }
            Ok(None) => missing.push(name),
            Err(error) => tracing::warn!(%error, secret = %name, "failed to read a pull secret"),
        }
    }
    if !missing.is_empty() {
        let names = missing.join(", ");
        warn(format!(
            "Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed."
        ));
    }
    keyring
}

pub(super) async fn for_pod(
    context: &Context,
    model: &PodModel,
    known: &LastKnown,
    image: &str,
) -> Vec<PullCredentials> {
    let keyring = pod_keyring(context, model, known).await;
    let found = keyring.lookup(image).into_iter().take(MAX_CREDENTIALS);
    let credentials = |(auth, secret_uid): &(RegistryAuth, Option<String>)| PullCredentials {
        id: CredentialId {
            secret_uid: secret_uid.clone(),
            hash: hash(registry_of(image), auth),
        },
        auth: auth.clone(),
    };
    found.map(credentials).collect()
}

/// Returns the node's credentials for an image: those in `registries.yaml`, in the kubelet's `config.json`,
/// and from credential providers.
pub(super) async fn for_node(context: &Context, image: &str) -> Vec<RegistryAuth> {
    let mut keyring = Keyring::default();
    for (name, format) in NODE_FILES {
        let path = context.config.kubelet_dir.join(name);
        let error = match context.host.read_file(&path).await {
            Ok(file) => match keyring.add(&file, format, &()) {
                Ok(()) => break,
                Err(error) => error.to_string(),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => error.to_string(),
        };
        tracing::warn!(path = %path.display(), error, "failed to read the node's credentials");
    }
    let mut all = context.registries.borrow().credentials(image);
    all.extend(keyring.lookup(image).into_iter().map(|(auth, ())| auth.clone()));
    all.extend(context.config.credential_providers.lookup(image).await);
    all
}

fn add(keyring: &mut Keyring<Option<String>>, secret: &Secret) -> Result<(), CredentialsError> {
    let file = |(key, format)| Some((secret.data.as_ref()?.get(key)?, format));
    match SECRET_KEYS.into_iter().find_map(file) {
        Some((file, format)) => keyring.add(&file.0, format, &secret.metadata.uid),
        None => Ok(()),
    }
}

fn hash(registry: &str, auth: &RegistryAuth) -> String {
    let mut hash = Sha256::new();
    for part in [registry, &auth.username, &auth.password, &auth.identity_token] {
        hash.update(Sha256::digest(part));
    }
    hex::encode(hash.finalize())
}
