//! Plans the contents of each volume of a pod.
//!
//! Follows kubelet `pkg/volume/{configmap,secret,downwardapi,projected}` of Kubernetes 1.36.

mod binding;
mod claimed;
mod empty_dir;
mod expansion;
mod mount_points;
mod relabeling;
#[cfg(test)]
mod schema_tests;
mod table;
mod unsupported;

pub use binding::{BindingError, check_binding};
pub use claimed::{ClaimedVolume, LocalVolume, PersistentSource};
pub use empty_dir::Medium;
pub use expansion::Expansion;
pub use mount_points::MountPoints;
pub use relabeling::Relabeling;
pub use table::{MountedVolume, VolumeTable, used_volumes};

use crate::CsiVolume;
use k8s_openapi::api::core::v1::{DownwardAPIVolumeFile, KeyToPath, NFSVolumeSource, Volume};
use nodeagent_pod_core::{Budget, EnvironmentSources, PodModel, TooLarge, field_value, resource_value};
use std::collections::BTreeMap;

const DEFAULT_MODE: i32 = 0o644;
/// The default lifetime of a projected service account token, as upstream.
const TOKEN_SECONDS: i64 = 3600;
/// The limit for the files of one volume. A ConfigMap or Secret has at most 1 MiB.
const MAX_VOLUME_BYTES: usize = 32 << 20;
/// The size that is charged for a file or directory in addition to its contents.
const INODE_BYTES: usize = 512;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileEntry {
    pub data: Vec<u8>,
    /// Permission bits.
    pub mode: u32,
    /// The UID of the file's owner. `None` means root.
    pub owner: Option<u32>,
}

impl FileEntry {
    /// Returns the bytes to charge against the size limit for this file and the directories in its `path`.
    pub fn size(&self, path: &str) -> usize {
        self.data.len() + path.split('/').count() * INODE_BYTES
    }
}

/// A service account token to be requested and put into the volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenProjection {
    pub path: String,
    pub audience: Option<String>,
    pub expiration_seconds: i64,
    pub mode: u32,
    /// The owner of the token file: the UID that all containers run as, if they have the same one.
    pub owner: Option<u32>,
}

/// The source and options for mounting an NFS export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NfsShare {
    /// `server:path`, with an IPv6 address in brackets.
    pub source: String,
    pub options: Vec<String>,
}

impl NfsShare {
    pub fn new(source: &NFSVolumeSource, mut options: Vec<String>) -> Self {
        let is_bare_v6 = source.server.parse::<std::net::Ipv6Addr>().is_ok();
        let server = if is_bare_v6 {
            format!("[{}]", source.server)
        } else {
            source.server.clone()
        };
        if source.read_only == Some(true) {
            options.push("ro".to_owned());
        }
        Self {
            source: format!("{server}:{}", source.path),
            options,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumePlan {
    EmptyDir(Medium),
    HostPath {
        path: String,
        /// The hostPath type, such as `DirectoryOrCreate` or `File`. Empty means no check.
        kind: String,
    },
    /// Files by their path relative to the volume. They are replaced atomically.
    Files {
        files: BTreeMap<String, FileEntry>,
        tokens: Vec<TokenProjection>,
        /// Secrets are never written to disk.
        medium: Medium,
    },
    Claim {
        name: String,
        read_only: bool,
    },
    /// An NFS export.
    Nfs(NfsShare),
    /// An inline ephemeral volume, which a CSI driver creates for the pod.
    Csi(Box<CsiVolume>),
    /// The files of a container image.
    Image {
        reference: String,
        pull_policy: Option<String>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    #[error("{kind} \"{name}\" not found")]
    NotFound { kind: &'static str, name: String },
    #[error("{}references non-existent {kind} key: {key}", if *.kind == "config" { "configmap " } else { "" })]
    KeyMissing { kind: &'static str, key: String },
    /// The errors of a projected volume's sources.
    #[error("[{}]", listed(.0))]
    Several(Vec<Self>),
    #[error("invalid path \"{0}\"")]
    Path(String),
    /// The feature, and what to do instead.
    #[error("{0} is not supported by this node agent; {1}")]
    Unsupported(&'static str, &'static str),
    #[error("volume {0} has volumeMode Block, but is specified in volumeMounts")]
    MountedBlock(String),
    #[error("volume {0} has volumeMode Filesystem, but is specified in volumeDevices")]
    MappedFilesystem(String),
    #[error("medium: HugePages can't be used if container requests multiple huge page sizes")]
    SeveralPageSizes,
    #[error("unknown storage medium {0:?}")]
    UnknownMedium(String),
    #[error("mount options are not supported for this volume type")]
    HostPathOptions,
    #[error("the volume has mounts inside, to which its mountOptions and readOnly wouldn't apply")]
    OptionsForInnerMounts,
    #[error("medium {0}: hugePages storage requested, but there is no resource request for huge pages")]
    NoHugePages(String),
    #[error("{0}")]
    Downward(String),
    #[error("failed to translate in-tree pv to CSI: {0}")]
    Translation(kuberules::csi_migration::TranslationError),
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
}

fn listed(errors: &[VolumeError]) -> String {
    errors
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

/// The sources and keys that a projected volume lacks, so that one event names them all.
#[derive(Default)]
struct Missing(Vec<VolumeError>);

impl Missing {
    /// An event has no room for more.
    const MAX: usize = 32;

    fn note(&mut self, result: Result<(), VolumeError>) -> Result<(), VolumeError> {
        match result {
            Err(error @ (VolumeError::NotFound { .. } | VolumeError::KeyMissing { .. })) => {
                if self.0.len() < Self::MAX && !self.0.contains(&error) {
                    self.0.push(error);
                }
                Ok(())
            }
            other => other,
        }
    }

    fn check(mut self) -> Result<(), VolumeError> {
        match self.0.len() {
            0 => Ok(()),
            1 => Err(self.0.remove(0)),
            _ => Err(VolumeError::Several(self.0)),
        }
    }
}

struct Files {
    by_path: BTreeMap<String, FileEntry>,
    budget: Budget,
}

impl Files {
    fn new() -> Self {
        Self {
            by_path: BTreeMap::new(),
            budget: Budget::new("the volume's files", MAX_VOLUME_BYTES),
        }
    }

    fn add(&mut self, path: &str, data: &[u8], mode: i32) -> Result<(), TooLarge> {
        let file = FileEntry {
            data: data.to_vec(),
            mode: to_mode(mode),
            owner: None,
        };
        self.budget.spend(file.size(path))?;
        self.by_path.insert(path.to_owned(), file);
        Ok(())
    }
}

/// Returns the name of a volume's PersistentVolumeClaim.
/// That of an ephemeral volume is derived from the pod's name.
pub fn claim_name(model: &PodModel, volume: &Volume) -> Option<String> {
    let named = volume
        .persistent_volume_claim
        .as_ref()
        .map(|claim| claim.claim_name.clone());
    named.or_else(|| {
        volume
            .ephemeral
            .as_ref()
            .map(|_| format!("{}-{}", model.name, volume.name))
    })
}

/// Determines what a volume of the pod consists of.
///
/// # Errors
/// When a required source is missing, a path is invalid, or the volume type isn't supported.
pub fn volume_plan(
    model: &PodModel,
    volume: &Volume,
    sources: &EnvironmentSources,
) -> Result<VolumePlan, VolumeError> {
    if let Some(empty) = &volume.empty_dir {
        return empty_dir::medium(model, empty, sources).map(VolumePlan::EmptyDir);
    }
    if let Some(host) = &volume.host_path {
        return Ok(VolumePlan::HostPath {
            path: host.path.clone(),
            kind: host.type_.clone().unwrap_or_default(),
        });
    }
    if let Some(name) = claim_name(model, volume) {
        let claim = volume.persistent_volume_claim.as_ref();
        let read_only = claim.is_some_and(|claim| claim.read_only == Some(true));
        return Ok(VolumePlan::Claim { name, read_only });
    }
    if let Some(share) = &volume.nfs {
        return Ok(VolumePlan::Nfs(NfsShare::new(share, Vec::new())));
    }
    if let Some(volume) = CsiVolume::for_pod(model, volume) {
        return Ok(VolumePlan::Csi(Box::new(volume)));
    }
    if let Some(image) = &volume.image {
        return Ok(VolumePlan::Image {
            reference: image.reference.clone().unwrap_or_default(),
            pull_policy: image.pull_policy.clone(),
        });
    }
    let mut files = Files::new();
    let mut tokens = Vec::new();
    if let Some(source) = &volume.config_map {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let optional = source.optional == Some(true);
        config_map(
            &mut files,
            sources,
            &source.name,
            source.items.as_deref(),
            mode,
            optional,
        )?;
    } else if let Some(source) = &volume.secret {
        let name = source.secret_name.as_deref().unwrap_or_default();
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let optional = source.optional == Some(true);
        secret(&mut files, sources, name, source.items.as_deref(), mode, optional)?;
    } else if let Some(source) = &volume.downward_api {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        for item in source.items.iter().flatten() {
            downward(&mut files, model, item, sources, mode)?;
        }
    } else if let Some(source) = &volume.projected {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let mut missing = Missing::default();
        for part in source.sources.iter().flatten() {
            if let Some(c) = &part.config_map {
                let optional = c.optional == Some(true);
                missing.note(config_map(
                    &mut files,
                    sources,
                    &c.name,
                    c.items.as_deref(),
                    mode,
                    optional,
                ))?;
            }
            if let Some(s) = &part.secret {
                let optional = s.optional == Some(true);
                missing.note(secret(
                    &mut files,
                    sources,
                    &s.name,
                    s.items.as_deref(),
                    mode,
                    optional,
                ))?;
            }
            for item in part.downward_api.iter().flat_map(|d| d.items.iter().flatten()) {
                downward(&mut files, model, item, sources, mode)?;
            }
            if let Some(token) = &part.service_account_token {
                check_path(&token.path)?;
                let owner = common_user(model);
                tokens.push(TokenProjection {
                    path: token.path.clone(),
                    audience: token.audience.clone().filter(|a| !a.is_empty()),
                    expiration_seconds: token.expiration_seconds.unwrap_or(TOKEN_SECONDS),
                    mode: to_mode(token_mode(model, owner, mode)),
                    owner,
                });
            }
            if part.cluster_trust_bundle.is_some() {
                return Err(VolumeError::Unsupported("clusterTrustBundle", "use a ConfigMap"));
            }
            if part.pod_certificate.is_some() {
                return Err(VolumeError::Unsupported("podCertificate", "use a Secret"));
            }
        }
        missing.check()?;
    } else {
        return Err(unsupported::for_pod(volume));
    }
    Ok(VolumePlan::Files {
        files: files.by_path,
        tokens,
        medium: if volume.config_map.is_some() {
            Medium::Disk
        } else {
            empty_dir::memory(model, None, sources)
        },
    })
}

/// Returns the mode of a token file: 0600 if the pod has a common user or an `fsGroup`, otherwise the
/// volume's mode, so that any user can read it. Follows `collectData` in `pkg/volume/projected`.
fn token_mode(model: &PodModel, owner: Option<u32>, mode: i32) -> i32 {
    if model.fs_group().is_some() || owner.is_some() {
        0o600
    } else {
        mode
    }
}

fn common_user(model: &PodModel) -> Option<u32> {
    let pod_user = model.security_context().and_then(|security| security.run_as_user);
    let mut users = model.containers.iter().map(|container| {
        let own = container.spec.security_context.as_ref();
        own.and_then(|own| own.run_as_user).or(pod_user)
    });
    let first = users.next()??;
    let is_common = users.all(|user| user == Some(first));
    u32::try_from(first).ok().filter(|_| is_common)
}

fn config_map(
    files: &mut Files,
    sources: &EnvironmentSources,
    name: &str,
    items: Option<&[KeyToPath]>,
    mode: i32,
    optional: bool,
) -> Result<(), VolumeError> {
    let Some(map) = sources.config_maps.get(name) else {
        return absent("configmap", name, optional);
    };
    let mut data: BTreeMap<&str, &[u8]> = BTreeMap::new();
    for (key, value) in map.data.iter().flatten() {
        data.insert(key, value.as_bytes());
    }
    for (key, value) in map.binary_data.iter().flatten() {
        data.insert(key, &value.0);
    }
    project(files, "config", data, items, mode, optional)
}

fn secret(
    files: &mut Files,
    sources: &EnvironmentSources,
    name: &str,
    items: Option<&[KeyToPath]>,
    mode: i32,
    optional: bool,
) -> Result<(), VolumeError> {
    let Some(secret) = sources.secrets.get(name) else {
        return absent("secret", name, optional);
    };
    let data = secret
        .data
        .iter()
        .flatten()
        .map(|(k, v)| (k.as_str(), v.0.as_slice()))
        .collect();
    project(files, "secret", data, items, mode, optional)
}

fn absent(kind: &'static str, name: &str, optional: bool) -> Result<(), VolumeError> {
    if optional {
        return Ok(());
    }
    Err(VolumeError::NotFound {
        kind,
        name: name.to_owned(),
    })
}

fn project(
    files: &mut Files,
    kind: &'static str,
    data: BTreeMap<&str, &[u8]>,
    items: Option<&[KeyToPath]>,
    mode: i32,
    optional: bool,
) -> Result<(), VolumeError> {
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        for (key, data) in data {
            files.add(key, data, mode)?;
        }
        return Ok(());
    };
    // Count all keys towards the size limit, because even those that aren't projected take time to process.
    files.budget.spend(data.keys().map(|key| key.len()).sum())?;
    for item in items {
        check_path(&item.path)?;
        match data.get(item.key.as_str()) {
            Some(data) => files.add(&item.path, data, item.mode.unwrap_or(mode))?,
            None if optional => {}
            None => {
                return Err(VolumeError::KeyMissing {
                    kind,
                    key: item.key.clone(),
                });
            }
        }
    }
    Ok(())
}

fn downward(
    files: &mut Files,
    model: &PodModel,
    item: &DownwardAPIVolumeFile,
    sources: &EnvironmentSources,
    mode: i32,
) -> Result<(), VolumeError> {
    check_path(&item.path)?;
    let value = if let Some(field) = &item.field_ref {
        field_value(model, &field.field_path, &sources.pod_ips, &sources.host_ips)
    } else if let Some(resource) = &item.resource_field_ref {
        resource_value(model, resource, "", &sources.allocatable)
    } else {
        return Err(VolumeError::Path(item.path.clone()));
    };
    let data = value
        .map_err(|error| VolumeError::Downward(error.to_string()))?
        .into_bytes();
    files.add(&item.path, &data, item.mode.unwrap_or(mode))?;
    Ok(())
}

/// Checks that a path is relative and doesn't contain `..`.
fn check_path(path: &str) -> Result<(), VolumeError> {
    let bad = path.is_empty()
        || path.starts_with('/')
        || path.split('/').any(|part| part == "..")
        || path.starts_with("..");
    if bad {
        return Err(VolumeError::Path(path.to_owned()));
    }
    Ok(())
}

fn to_mode(mode: i32) -> u32 {
    u32::try_from(mode).unwrap_or(0o644) & 0o7777
}

#[cfg(test)]
mod tests {
    use super::{NfsShare, VolumeError, VolumePlan, volume_plan};
    use nodeagent_pod_core::{EnvironmentSources, PodModel};
    use serde_json::{Value, json};
    use std::sync::Arc;

    /// Mode and owner of a token in a pod of two containers.
    fn token(pod_security: Value, other: Value) -> (u32, Option<u32>) {
        let volume =
            json!({"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}});
        let pod = json!({"metadata": {"name": "p"}, "spec": {"securityContext": pod_security, "volumes": [volume],
            "containers": [{"name": "a"}, {"name": "b", "securityContext": other}]}});
        let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
        let volumes = model.pod.spec.as_ref().and_then(|spec| spec.volumes.as_ref());
        let volume = &volumes.expect("volumes")[0];
        match volume_plan(&model, volume, &EnvironmentSources::default()) {
            Ok(VolumePlan::Files { tokens, .. }) => (tokens[0].mode, tokens[0].owner),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_projection_names_each_missing_source_once() {
        let sources = ["configMap", "secret", "secret"].map(|kind| json!({kind: {"name": "o"}}));
        let volume = serde_json::from_value(json!({"projected": {"sources": sources}})).unwrap();
        let plan = volume_plan(
            &PodModel::new(Arc::default()),
            &volume,
            &EnvironmentSources::default(),
        );
        assert_eq!(
            plan.unwrap_err().to_string(),
            r#"[configmap "o" not found, secret "o" not found]"#
        );
    }

    #[test]
    fn a_share_is_named_as_mount_wants_it() {
        let share = |server: &str, read_only: bool| {
            let source = json!({"server": server, "path": "/export", "readOnly": read_only});
            let source = serde_json::from_value(source).expect("a source");
            NfsShare::new(&source, vec!["nfsvers=4.1".to_owned()])
        };
        assert_eq!(share("nas.example.com", false).source, "nas.example.com:/export");
        assert_eq!(share("fd00::5", false).source, "[fd00::5]:/export");
        assert_eq!(share("10.0.0.5", true).options, ["nfsvers=4.1", "ro"]);
    }

    #[test]
    fn token_files_are_only_readable_by_users_who_need_them() {
        assert_eq!(token(json!({}), json!({})), (0o644, None));
        assert_eq!(token(json!({"runAsUser": 1000}), json!({})), (0o600, Some(1000)));
        assert_eq!(
            token(json!({"runAsUser": 1000}), json!({"runAsUser": 7})),
            (0o644, None)
        );
        assert_eq!(token(json!({"fsGroup": 5}), json!({})), (0o600, None));
    }

    #[test]
    fn a_volume_that_repeats_a_key_beyond_the_limit_is_an_error() {
        let pod = json!({"spec": {"containers": [{"name": "c"}]}});
        let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
        let map = serde_json::from_value(json!({"data": {"k": "#".repeat(1 << 20)}})).expect("a ConfigMap");
        let sources = EnvironmentSources {
            config_maps: [("m".to_owned(), map)].into(),
            ..EnvironmentSources::default()
        };
        let plan = |copies: usize| {
            let items: Vec<_> = (0..copies)
                .map(|n| json!({"key": "k", "path": n.to_string()}))
                .collect();
            let volume =
                serde_json::from_value(json!({"name": "v", "configMap": {"name": "m", "items": items}}));
            volume_plan(&model, &volume.expect("a volume"), &sources)
        };
        std::assert_matches!(plan(0), Ok(VolumePlan::Files { files, .. }) if files.contains_key("k"));
        assert!(plan(31).is_ok());
        std::assert_matches!(plan(33), Err(VolumeError::TooLarge(_)));
    }
}
