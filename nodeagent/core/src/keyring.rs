//! Finds the credentials for an image in Docker's configuration files, which pull Secrets hold too.
//!
//! Follows `pkg/credentialprovider/{keyring,config}.go` (1.36).
//! Unlike upstream, it also reads identity tokens.

#[cfg(test)]
mod tests;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::Deserialize;
use std::collections::BTreeMap;

pub(crate) const DOCKER_HUB: &str = "docker.io";
/// The key that `docker login` writes for Docker Hub.
const DOCKER_HUB_KEY: &str = "index.docker.io";

#[derive(Clone, Default, PartialEq, Eq)]
pub struct RegistryAuth {
    pub username: String,
    pub password: String,
    pub identity_token: String,
    /// The registry's URL. If it is set, containerd sends the credentials only to this host.
    pub server: String,
}

impl std::fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RegistryAuth { .. }")
    }
}

/// Why a Docker configuration is invalid. The messages never quote the file, because it holds passwords.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    #[error("not a Docker configuration (line {line}, column {column})")]
    Syntax { line: usize, column: usize },
    #[error("`auth` must be USERNAME:PASSWORD in base64")]
    Auth,
}

/// The two formats of Docker's credentials file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DockerFormat {
    /// `config.json` and `.dockerconfigjson`.
    ConfigJson,
    /// `.dockercfg`, without the key `auths`.
    Legacy,
}

/// Registry credentials by image pattern. `S` identifies their source.
pub struct Keyring<S>(BTreeMap<String, Vec<(RegistryAuth, S)>>);

#[derive(Deserialize)]
struct ConfigJson {
    auths: Option<BTreeMap<String, Entry>>,
}

#[derive(Deserialize)]
struct Entry {
    username: Option<String>,
    password: Option<String>,
    auth: Option<String>,
    identitytoken: Option<String>,
}

impl<S> Default for Keyring<S> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<S: Clone> Keyring<S> {
    /// Adds the credentials in a Docker configuration file.
    ///
    /// # Errors
    /// When the file is malformed. Nothing is added then.
    pub fn add(&mut self, file: &[u8], format: DockerFormat, source: &S) -> Result<(), CredentialsError> {
        let entries = match format {
            DockerFormat::ConfigJson => serde_json::from_slice(file).map(|all: ConfigJson| all.auths),
            DockerFormat::Legacy => serde_json::from_slice(file),
        };
        let entries = entries.map_err(|error| CredentialsError::Syntax {
            line: error.line(),
            column: error.column(),
        })?;
        let mut read = Vec::new();
        for (location, entry) in entries.into_iter().flatten() {
            let plain = RegistryAuth {
                username: entry.username.unwrap_or_default(),
                password: entry.password.unwrap_or_default(),
                identity_token: entry.identitytoken.unwrap_or_default(),
                server: String::new(),
            };
            read.push((location, plain.with_encoded(&entry.auth.unwrap_or_default())?));
        }
        for (location, auth) in read {
            self.insert(&location, auth, source.clone());
        }
        Ok(())
    }

    /// Adds credentials for a registry's URL or an image pattern.
    pub fn insert(&mut self, location: &str, auth: RegistryAuth, source: S) {
        self.0.entry(key(location)).or_default().push((auth, source));
    }

    /// Returns the credentials to try for an image: longer paths first, names before wildcards, and otherwise
    /// in insertion order.
    pub fn lookup(&self, image: &str) -> Vec<&(RegistryAuth, S)> {
        let (registry, path) = repository(image);
        let matching = self
            .0
            .iter()
            .rev()
            .filter(|(key, _)| matches(key, registry, &path));
        let found: Vec<_> = matching.flat_map(|(_, all)| all).collect();
        if found.is_empty() && registry == DOCKER_HUB {
            return self.0.get(DOCKER_HUB_KEY).into_iter().flatten().collect();
        }
        found
    }
}

impl RegistryAuth {
    /// Decodes the base64 field `auth`, which overrides the username and password unless it is empty.
    pub(crate) fn with_encoded(self, auth: &str) -> Result<Self, CredentialsError> {
        // The `base64` tool wraps long lines.
        let auth = auth.replace(['\r', '\n'], "");
        if auth.is_empty() {
            return Ok(self);
        }
        let bytes = STANDARD_NO_PAD.decode(auth.trim().trim_end_matches('='));
        let text = bytes.ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = text.as_deref().and_then(|text| text.split_once(':'));
        let (username, password) = pair.ok_or(CredentialsError::Auth)?;
        Ok(Self {
            username: username.to_owned(),
            password: password.to_owned(),
            ..self
        })
    }
}

/// Returns the registry host and port in an image's name, or `docker.io` if it has none.
pub fn registry_of(image: &str) -> &str {
    repository(image).0
}

/// Returns an image's full name without tag and digest, such as `docker.io/library/nginx`.
pub fn repository_of(image: &str) -> String {
    let (registry, path) = repository(image);
    format!("{registry}{path}")
}

/// Whether an image matches a pattern such as `*.example.com/team`.
pub fn image_matches(pattern: &str, image: &str) -> bool {
    let (registry, path) = repository(image);
    matches(pattern, registry, &path)
}

/// Splits an image name into registry and path: `nginx:1` becomes `docker.io` and `/library/nginx`.
fn repository(image: &str) -> (&str, String) {
    let (registry, path) = match image.split_once('/') {
        Some((DOCKER_HUB_KEY, path)) => (DOCKER_HUB, path),
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
        _ => (DOCKER_HUB, image),
    };
    let path = path.split([':', '@']).next().unwrap_or(path);
    if registry == DOCKER_HUB && !path.contains('/') {
        return (registry, format!("/library/{path}"));
    }
    (registry, format!("/{path}"))
}

/// Normalizes a registry URL by removing its scheme and API version.
fn key(location: &str) -> String {
    let rest = ["https://", "http://"].map(|scheme| location.strip_prefix(scheme));
    let (host, path) = split_path(rest.into_iter().flatten().next().unwrap_or(location));
    let rests = ["/v1", "/v2"].map(|version| path.strip_prefix(version));
    let mut rests = rests.into_iter().flatten();
    match rests
        .find(|rest| rest.is_empty() || rest.starts_with('/'))
        .unwrap_or(path)
    {
        "/" => host.to_owned(),
        path => format!("{host}{path}"),
    }
}

fn matches(key: &str, registry: &str, path: &str) -> bool {
    let (pattern, prefix) = split_path(key);
    let (pattern, wanted_port) = split_port(pattern);
    let (host, port) = split_port(registry);
    let patterns = pattern.split('.');
    let parts = host.split('.');
    wanted_port == port
        && path.starts_with(prefix)
        && patterns.clone().count() == parts.clone().count()
        && patterns.zip(parts).all(|(pattern, part)| glob(pattern, part))
}

fn split_path(location: &str) -> (&str, &str) {
    location.split_at(location.find('/').unwrap_or(location.len()))
}

fn split_port(host: &str) -> (&str, &str) {
    let parts = host.rsplit_once(':').filter(|_| !host.ends_with(']'));
    parts.unwrap_or((host, ""))
}

/// Matches one label of a host name against a pattern.
/// `*` is the only wildcard that can occur in a URL's host.
fn glob(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(first).and_then(|text| text.strip_suffix(last));
    let found = inner.and_then(|inner| {
        let mut pieces = middle.split('*');
        pieces.try_fold(inner, |left, piece| Some(left.split_once(piece)?.1))
    });
    found.is_some()
}
