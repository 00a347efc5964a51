//! Collects the ConfigMaps and Secrets that a pod refers to, so that the caller can fetch them in advance.

use crate::pod_model::{PodContainer, PodModel};
use k8s_openapi::api::core::v1::Volume;
use std::collections::BTreeSet;

/// The names of the objects that a pod needs for its environment variables and image pulls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct References {
    pub environment_config_maps: BTreeSet<String>,
    pub environment_secrets: BTreeSet<String>,
    pub pull_secrets: Vec<String>,
}

/// The objects that one volume refers to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeReferences {
    pub config_maps: BTreeSet<String>,
    pub secrets: BTreeSet<String>,
}

pub fn volume_references(volume: &Volume) -> VolumeReferences {
    let parts = || volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
    let projected_maps = parts().filter_map(|part| part.config_map.as_ref());
    let projected_secrets = parts().filter_map(|part| part.secret.as_ref());
    let secret = volume.secret.iter().filter_map(|s| s.secret_name.clone());
    VolumeReferences {
        config_maps: volume
            .config_map
            .iter()
            .map(|map| map.name.clone())
            .chain(projected_maps.map(|map| map.name.clone()))
            .collect(),
        secrets: secret
            .chain(projected_secrets.map(|secret| secret.name.clone()))
            .collect(),
    }
}

/// Returns the volume name and path of each env file that the container refers to.
pub fn environment_files(container: &PodContainer) -> BTreeSet<(String, String)> {
    let variables = container.spec.env.iter().flatten();
    let files = variables.filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref());
    files
        .map(|file| (file.volume_name.clone(), file.path.clone()))
        .collect()
}

pub fn references(model: &PodModel) -> References {
    let mut maps = BTreeSet::new();
    let mut secrets = BTreeSet::new();
    for container in &model.containers {
        for from in container.spec.env_from.iter().flatten() {
            maps.extend(from.config_map_ref.iter().map(|r| r.name.clone()));
            secrets.extend(from.secret_ref.iter().map(|r| r.name.clone()));
        }
        let variables = container.spec.env.iter().flatten();
        for from in variables.filter_map(|variable| variable.value_from.as_ref()) {
            maps.extend(from.config_map_key_ref.iter().map(|r| r.name.clone()));
            secrets.extend(from.secret_key_ref.iter().map(|r| r.name.clone()));
        }
    }
    let spec = model.pod.spec.iter();
    let pull_secrets = spec.flat_map(|spec| spec.image_pull_secrets.iter().flatten());
    References {
        environment_config_maps: maps,
        environment_secrets: secrets,
        pull_secrets: pull_secrets.map(|secret| secret.name.clone()).collect(),
    }
}
