//! The documents of the OCI image format, and the rules for names, platforms and chains of layers.

use crate::error::{Error, Result};
use proto::containerd::types;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

pub(crate) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub(crate) const MANIFESTS: [&str; 2] = ["application/vnd.oci.image.manifest.v1+json", DOCKER_MANIFEST];
pub(crate) const INDEXES: [&str; 2] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
];
pub(crate) const NAME: &str = "io.containerd.image.name";
const REFERENCE: &str = "org.opencontainers.image.ref.name";
/// containerd has the same limit.
pub(crate) const MAX_JSON_BYTES: usize = 20 << 20;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Descriptor {
    pub media_type: String,
    pub digest: String,
    pub size: i64,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    #[serde(skip_serializing)]
    pub platform: Option<Platform>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Platform {
    os: String,
    architecture: String,
    #[serde(deserialize_with = "nullable")]
    variant: String,
}

#[derive(Deserialize)]
pub(crate) struct Index {
    pub manifests: Vec<Descriptor>,
}

/// The fields are in containerd's order, so that the output of `docker save` gets the same digest.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Manifest {
    pub schema_version: u32,
    pub media_type: String,
    pub config: Descriptor,
    #[serde(deserialize_with = "nullable")]
    pub layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
pub(crate) struct Config {
    #[serde(default, deserialize_with = "nullable")]
    architecture: String,
    #[serde(default)]
    pub rootfs: RootFs,
}

#[derive(Default, Deserialize)]
pub(crate) struct RootFs {
    #[serde(default, deserialize_with = "nullable")]
    pub diff_ids: Vec<String>,
}

impl Descriptor {
    /// Returns the name of an entry of `index.json`. A mere tag gets `repository`.
    pub fn name(&self, repository: &str) -> Option<String> {
        let annotation = |key: &str| self.annotations.get(key).filter(|text| !text.is_empty()).cloned();
        annotation(NAME).or_else(|| match annotation(REFERENCE)? {
            name if name.contains(['/', ':', '@']) => Some(name),
            tag => Some(format!("{repository}:{tag}")),
        })
    }

    pub fn is_layer(&self) -> bool {
        let kinds = [
            "application/vnd.oci.image.layer.",
            "application/vnd.docker.image.rootfs.",
        ];
        kinds.iter().any(|kind| self.media_type.starts_with(kind))
    }

    /// Returns how well the image suits a `machine`, as Rust names it: 0 is best, and `None` can't run.
    /// The CRI must choose the same image, so this follows containerd's `platforms.Only`.
    pub fn rank(&self, machine: &str) -> Option<usize> {
        let Some(platform) = &self.platform else {
            return Some(usize::MAX);
        };
        let architecture = platform.architecture.to_ascii_lowercase();
        let normal = match (architecture.as_str(), platform.variant.trim_start_matches('v')) {
            ("amd64" | "x86_64" | "x86-64", "" | "1") => ("amd64", ""),
            ("arm64" | "aarch64", "" | "8" | "8.0") => ("arm64", ""),
            ("i386", _) => ("386", ""),
            ("armhf", _) | ("arm", "") => ("arm", "7"),
            ("armel", _) => ("arm", "6"),
            other => other,
        };
        let runnable = match machine {
            "x86_64" => vec![("amd64", ""), ("386", "")],
            "aarch64" => vec![
                ("arm64", ""),
                ("arm", "8"),
                ("arm", "7"),
                ("arm", "6"),
                ("arm", "5"),
            ],
            other => vec![(other, "")],
        };
        let is_linux = platform.os.is_empty() || platform.os.eq_ignore_ascii_case("linux");
        runnable.iter().position(|known| is_linux && *known == normal)
    }

    pub fn to_message(&self) -> types::Descriptor {
        types::Descriptor {
            media_type: self.media_type.clone(),
            digest: self.digest.clone(),
            size: self.size,
            annotations: self.annotations.clone().into_iter().collect(),
        }
    }

    pub fn from_message(message: types::Descriptor) -> Self {
        Self {
            media_type: message.media_type,
            digest: message.digest,
            size: message.size,
            annotations: message.annotations.into_iter().collect(),
            platform: None,
        }
    }
}

impl Config {
    /// Whether the image is built for a CPU that `machine` isn't. An index needn't say so.
    pub fn is_foreign(&self, machine: &str) -> bool {
        let entry = Descriptor {
            platform: Some(Platform {
                architecture: self.architecture.clone(),
                ..Platform::default()
            }),
            ..Descriptor::default()
        };
        !self.architecture.is_empty() && entry.rank(machine).is_none()
    }
}

impl Index {
    /// Returns the entry that suits `machine` best.
    pub fn best(&self, machine: &str) -> Result<&Descriptor> {
        let runnable = self
            .manifests
            .iter()
            .filter(|entry| entry.rank(machine).is_some());
        runnable
            .min_by_key(|entry| entry.rank(machine))
            .ok_or(Error::Platform)
    }

    /// Returns the named images that `machine` can run.
    /// Of those with one name, the last that suits it best counts.
    pub fn named(&self, machine: &str, repository: &str) -> Result<Vec<(String, Descriptor)>> {
        self.best(machine)?;
        let mut named: Vec<(String, Descriptor)> = Vec::new();
        for entry in &self.manifests {
            let (Some(name), Some(rank)) = (entry.name(repository), entry.rank(machine)) else {
                continue;
            };
            match named.iter().position(|(other, _)| *other == name) {
                Some(at) if named[at].1.rank(machine) < Some(rank) => {}
                Some(at) => named[at].1 = entry.clone(),
                None => named.push((name, entry.clone())),
            }
        }
        Ok(named)
    }
}

/// Completes a name as Docker does: `app` is `docker.io/library/app:latest`.
pub fn full_name(name: &str) -> String {
    let (registry, path) = match name.split_once('/') {
        Some(("index.docker.io", path)) => ("docker.io", path),
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
        _ => ("docker.io", name),
    };
    let library = if registry == "docker.io" && !path.contains('/') {
        "library/"
    } else {
        ""
    };
    let tag = if path.contains(':') { "" } else { ":latest" };
    format!("{registry}/{library}{path}{tag}")
}

/// Returns the name of the snapshot that a layer makes of `parent`, which is empty for the first layer.
pub(crate) fn chain_id(parent: &str, diff_id: &str) -> String {
    match parent {
        "" => diff_id.to_owned(),
        _ => digest(Sha256::new_with_prefix(format!("{parent} {diff_id}"))),
    }
}

pub(crate) fn digest(hash: Sha256) -> String {
    format!("sha256:{}", hex::encode(hash.finalize()))
}

pub(crate) fn parse<T: DeserializeOwned>(name: &str, json: &[u8]) -> Result<T> {
    serde_json::from_slice(json).map_err(|error| Error::Json(name.to_owned(), error))
}

/// Go writes `null` for an empty list.
pub(crate) fn nullable<'de, D, T>(deserializer: D) -> std::result::Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::{Index, NAME, REFERENCE, full_name};
    use serde_json::json;

    #[test]
    fn names_are_completed_as_docker_does() {
        for (short, full) in [
            ("app", "docker.io/library/app:latest"),
            ("docker.io/app:1", "docker.io/library/app:1"),
            ("index.docker.io/app:1", "docker.io/library/app:1"),
            ("my/app:1", "docker.io/my/app:1"),
            ("localhost:5000/app", "localhost:5000/app:latest"),
        ] {
            assert_eq!(full_name(short), full);
        }
    }

    #[test]
    fn a_name_gets_the_image_that_suits_the_machine_best() {
        let entry = |os: &str, architecture: &str, variant: &str| {
            json!({"digest": format!("{os}/{architecture}{variant}"), "annotations": {NAME: "a:1", REFERENCE: "1"},
                "platform": {"os": os, "architecture": architecture, "variant": variant}})
        };
        let index = json!({"manifests": [
            entry("windows", "amd64", ""), entry("linux", "amd64", "v3"), entry("linux", "amd64", ""),
            entry("linux", "386", ""), entry("linux", "arm", "v7"), entry("linux", "arm64", "v8"),
            {"annotations": {REFERENCE: "localhost/podman:1"}}, {"annotations": {REFERENCE: "tag"}}, {"annotations": null},
        ]});
        let mut index: Index = serde_json::from_value(index).unwrap();
        for (machine, best) in [("x86_64", "linux/amd64"), ("aarch64", "linux/arm64v8")] {
            assert_eq!(index.best(machine).unwrap().digest, best);
            let named = index.named(machine, "import").unwrap();
            let named: Vec<_> = named
                .iter()
                .map(|(name, image)| (&**name, &*image.digest))
                .collect();
            assert_eq!(
                named,
                [("a:1", best), ("localhost/podman:1", ""), ("import:tag", "")]
            );
        }
        index.manifests.truncate(2);
        assert!(index.named("x86_64", "import").is_err());
    }

    #[test]
    fn a_configuration_shows_the_architecture_that_an_index_omits() {
        for (architecture, expected) in [
            ("amd64", [false, true]),
            ("arm64", [true, false]),
            ("", [false; 2]),
        ] {
            let config: super::Config =
                serde_json::from_value(json!({"architecture": architecture})).unwrap();
            assert_eq!(
                ["x86_64", "aarch64"].map(|machine| config.is_foreign(machine)),
                expected
            );
        }
    }
}
