//! Reads and validates a `CredentialProviderConfig`.

use crate::programs::is_executable;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

#[derive(Debug, thiserror::Error)]
pub enum ConfigurationError {
    #[error("failed to read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    #[error("failed to parse {}", .0.display())]
    Parse(PathBuf, #[source] yaml::Error),
    #[error("{} isn't a CredentialProviderConfig of kubelet.config.k8s.io/v1", .0.display())]
    Kind(PathBuf),
    #[error("{} has no providers", .0.display())]
    Empty(PathBuf),
    #[error("provider {0:?}: {1}")]
    Provider(String, &'static str),
    #[error("the program {} isn't installed", .0.display())]
    Missing(PathBuf),
}

/// The validated settings of one provider.
pub(super) struct Settings {
    pub program: PathBuf,
    pub args: Vec<String>,
    pub env: Vec<Variable>,
    pub api_version: String,
    pub patterns: Vec<String>,
    pub default_cache_duration: Duration,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Variable {
    pub name: String,
    pub value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    providers: Vec<Entry>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Entry {
    name: String,
    api_version: String,
    match_images: Vec<String>,
    default_cache_duration: String,
    args: Vec<String>,
    env: Vec<Variable>,
    token_attributes: Option<IgnoredAny>,
}

pub(super) fn load(path: &Path, bin_dir: &Path) -> Result<Vec<Settings>, ConfigurationError> {
    let mut all = Vec::new();
    for file in files(path).map_err(|error| ConfigurationError::Read(path.into(), error))? {
        let text = fs::read(&file).map_err(|error| ConfigurationError::Read(file.clone(), error))?;
        let document: Document =
            yaml::from_slice_strict(&text).map_err(|error| ConfigurationError::Parse(file.clone(), error))?;
        if document.kind != "CredentialProviderConfig"
            || !is_version_of("kubelet.config.k8s.io", &document.api_version)
        {
            return Err(ConfigurationError::Kind(file));
        }
        for entry in document.providers {
            all.push(entry.validated(bin_dir, &all)?);
        }
    }
    if all.is_empty() {
        return Err(ConfigurationError::Empty(path.into()));
    }
    Ok(all)
}

/// Parses a duration that isn't negative.
pub(super) fn cache_duration(text: &str) -> Option<Duration> {
    Some(Duration::from_nanos(duration::parse(text).ok()?.try_into().ok()?))
}

impl Entry {
    fn validated(self, bin_dir: &Path, others: &[Settings]) -> Result<Settings, ConfigurationError> {
        let refuse = |why| Err(ConfigurationError::Provider(self.name.clone(), why));
        let program = bin_dir.join(&self.name);
        if self.name.contains(['/', ' ']) {
            return refuse("the name can't have a slash or a space");
        }
        if others.iter().any(|other| other.program == program) {
            return refuse("another provider has this name");
        }
        if !is_version_of("credentialprovider.kubelet.k8s.io", &self.api_version) {
            return refuse("apiVersion: expected credentialprovider.kubelet.k8s.io/v1");
        }
        if self.match_images.is_empty() {
            return refuse("matchImages: at least one pattern is required");
        }
        if self.token_attributes.is_some() {
            return refuse("tokenAttributes: providers can't get the tokens of service accounts");
        }
        let Some(default_cache_duration) = cache_duration(&self.default_cache_duration) else {
            return refuse("defaultCacheDuration: expected a duration, such as 12h");
        };
        if !is_executable(&program) {
            return Err(ConfigurationError::Missing(program));
        }
        Ok(Settings {
            program,
            args: self.args,
            env: self.env,
            api_version: self.api_version,
            patterns: self.match_images,
            default_cache_duration,
        })
    }
}

fn files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.into()]);
    }
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| [".json", ".yaml", ".yml"].iter().any(|end| name.ends_with(end)));
    names.sort();
    Ok(names.iter().map(|name| path.join(name)).collect())
}

fn is_version_of(group: &str, api_version: &str) -> bool {
    matches!(
        api_version.strip_prefix(group),
        Some("/v1" | "/v1beta1" | "/v1alpha1")
    )
}
