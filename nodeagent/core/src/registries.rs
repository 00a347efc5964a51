//! `registries.yaml`: mirrors, CAs, client certificates, credentials of the node, and proxies.
//!
//! `mirrors` and `configs` have the form that k3s documents. Mirrors and TLS settings become
//! containerd's `hosts.toml` files. Credentials are sent with each image pull instead, so that
//! they aren't copied to another file.

#[cfg(test)]
mod tests;

use crate::keyring::{CredentialsError, DOCKER_HUB, RegistryAuth, registry_of};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// The wildcard for all registries without an entry of their own.
const ANY: &str = "*";
/// containerd's directory for registries without an entry of their own.
const DEFAULT_DIR: &str = "_default";
const DOCKER_HUB_HOST: &str = "registry-1.docker.io";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct RegistriesError {
    field: String,
    problem: Problem,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error("{0}")]
    Rule(&'static str),
    #[error("the path `{0}` must be absolute")]
    RelativePath(String),
    #[error("no_proxy: {0:?} is not a host, domain or CIDR")]
    NoProxy(String),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

/// The contents of `registries.yaml`, before validation.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistriesFile {
    mirrors: BTreeMap<String, MirrorEntry>,
    configs: BTreeMap<String, ConfigEntry>,
    proxy: Proxy,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MirrorEntry {
    endpoint: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ConfigEntry {
    auth: Option<AuthEntry>,
    tls: Option<Tls>,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AuthEntry {
    username: String,
    password: String,
    auth: String,
    identity_token: String,
}

#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Tls {
    ca_file: Option<String>,
    cert_file: Option<String>,
    key_file: Option<String>,
    insecure_skip_verify: bool,
}

#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Proxy {
    http_proxy: Option<String>,
    https_proxy: Option<String>,
    no_proxy: Vec<String>,
}

/// Validated registry settings. They don't implement `Debug`, because the URL of a proxy may hold a password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Registries {
    mirrors: BTreeMap<String, Mirrors>,
    /// TLS settings by registry or mirror host. The credentials in `auth` are keyed by host too.
    tls: BTreeMap<String, Tls>,
    auth: BTreeMap<String, RegistryAuth>,
    proxy: Proxy,
}

#[derive(Clone, Default, PartialEq, Eq)]
struct Mirrors {
    endpoints: Vec<Endpoint>,
    /// Whether only the mirrors are used, without falling back to the registry itself.
    are_final: bool,
}

#[derive(Clone, PartialEq, Eq)]
struct Endpoint {
    url: String,
    host: String,
    /// The URL is the root of the registry's API, so containerd must not append `/v2`.
    is_api_root: bool,
}

impl Registries {
    /// Validates the file and merges it with `flags`, the mirrors of `--registry-mirror`.
    /// A flag replaces the file's mirrors for the same registry.
    ///
    /// # Errors
    /// When a host, URL or path is malformed.
    pub fn new(file: RegistriesFile, flags: &BTreeMap<String, String>) -> Result<Self, RegistriesError> {
        let mut all = Self {
            proxy: file.proxy,
            ..Self::default()
        };
        unset_if_empty([&mut all.proxy.http_proxy, &mut all.proxy.https_proxy]);
        all.proxy.check().map_err(at("proxy"))?;
        for (name, entry) in file.mirrors {
            let endpoints = entry.endpoint.iter().map(|url| Endpoint::parse(url));
            let added = endpoints.collect::<Result<_, _>>();
            let added = added.and_then(|endpoints| all.add_mirrors(&name, endpoints, false));
            added.map_err(at(&format!("mirrors.{name}")))?;
        }
        for (name, url) in flags {
            let added = Endpoint::parse(url).and_then(|mut endpoint| {
                endpoint.is_api_root = false;
                all.add_mirrors(name, vec![endpoint], true)
            });
            added.map_err(at(&format!("--registry-mirror {name}")))?;
        }
        for (name, entry) in file.configs {
            let added = all.add_config(&name, entry);
            added.map_err(at(&format!("configs.{name}")))?;
        }
        Ok(all)
    }

    /// Whether there are settings that must be written into the runtime's own configuration.
    pub fn configure_the_runtime(&self) -> bool {
        !self.mirrors.is_empty() || !self.tls.is_empty() || self.proxy != Proxy::default()
    }

    /// Returns the paths of all certificates and keys that the settings refer to.
    pub fn files(&self) -> impl Iterator<Item = &String> {
        self.tls.values().flat_map(Tls::files)
    }

    /// Returns the node's credentials for the mirrors and the registry of an image, in the order in which
    /// these are tried.
    pub fn credentials(&self, image: &str) -> Vec<RegistryAuth> {
        let hosts = self.endpoints(registry_of(image)).into_iter();
        hosts.filter_map(|e| self.auth.get(&e.host).cloned()).collect()
    }

    /// Returns the proxy environment variables for containerd.
    /// If any are set, they replace all proxy variables that containerd would inherit from the agent.
    pub fn proxy_variables(&self) -> Vec<(&'static str, String)> {
        if self.proxy == Proxy::default() {
            return Vec::new();
        }
        let proxy = self.proxy.clone();
        vec![
            ("HTTP_PROXY", proxy.http_proxy.unwrap_or_default()),
            ("HTTPS_PROXY", proxy.https_proxy.unwrap_or_default()),
            ("NO_PROXY", proxy.no_proxy.join(",")),
        ]
    }

    pub fn mirror_urls(&self) -> impl Iterator<Item = &str> {
        let endpoints = self.mirrors.values().flat_map(|mirrors| &mirrors.endpoints);
        endpoints.map(|endpoint| endpoint.url.as_str())
    }

    /// Returns the contents of each `hosts.toml`, by the name of its directory.
    pub fn hosts_files(&self) -> BTreeMap<String, String> {
        let hosts = self.tls.keys().map(|host| match host.as_str() {
            DOCKER_HUB_HOST => DOCKER_HUB,
            host => host,
        });
        let names: BTreeSet<&str> = self.mirrors.keys().map(String::as_str).chain(hosts).collect();
        let file = |name: &str| {
            let dir = if name == ANY { DEFAULT_DIR } else { name };
            (dir.to_owned(), self.hosts_file(name))
        };
        names.into_iter().map(file).collect()
    }

    /// Generates a registry's `hosts.toml`. Its top-level keys describe the host that is tried last.
    fn hosts_file(&self, registry: &str) -> String {
        let mut endpoints = self.endpoints(registry);
        let last = endpoints.pop().expect("there is a mirror or the registry itself");
        let mut text = String::new();
        if last.host != ANY {
            let _ = writeln!(text, "server = {}", toml_string(&last.url));
        }
        text += &self.host_settings(&last);
        // containerd 1.6 ignores a `hosts.toml` that has no `[host]` table.
        text += "\n[host]\n";
        for endpoint in &endpoints {
            let url = toml_string(&endpoint.url);
            let settings = self.host_settings(endpoint);
            let _ = write!(text, "\n[host.{url}]\n{settings}");
        }
        text
    }

    fn host_settings(&self, endpoint: &Endpoint) -> String {
        let mut text = "capabilities = [\"pull\", \"resolve\"]\n".to_owned();
        if endpoint.is_api_root {
            text += "override_path = true\n";
        }
        let Some(tls) = self.tls.get(&endpoint.host).or_else(|| self.tls.get(ANY)) else {
            return text;
        };
        if let Some(ca) = &tls.ca_file {
            let _ = writeln!(text, "ca = {}", toml_string(ca));
        }
        if let (Some(cert), Some(key)) = (&tls.cert_file, &tls.key_file) {
            let _ = writeln!(text, "client = [[{}, {}]]", toml_string(cert), toml_string(key));
        }
        if tls.insecure_skip_verify {
            text += "skip_verify = true\n";
        }
        text
    }

    /// Returns the hosts to try for a registry's images, in order. There is at least one.
    fn endpoints(&self, registry: &str) -> Vec<Endpoint> {
        let mirrors = self.mirrors.get(registry).or_else(|| self.mirrors.get(ANY));
        let mut mirrors = mirrors.cloned().unwrap_or_default();
        let own = Endpoint::from_host(real_host(registry));
        if !mirrors.are_final && !mirrors.endpoints.iter().any(|e| e.host == own.host) {
            mirrors.endpoints.push(own);
        }
        mirrors.endpoints
    }

    fn add_mirrors(
        &mut self,
        name: &str,
        mut endpoints: Vec<Endpoint>,
        are_final: bool,
    ) -> Result<(), Problem> {
        let name = if name == DEFAULT_DIR { ANY } else { name };
        check_name(name)?;
        // TOML doesn't allow duplicate tables.
        let mut seen = BTreeSet::new();
        endpoints.retain(|endpoint| seen.insert(endpoint.url.clone()));
        self.mirrors
            .insert(name.to_owned(), Mirrors { endpoints, are_final });
        Ok(())
    }

    fn add_config(&mut self, name: &str, entry: ConfigEntry) -> Result<(), Problem> {
        check_name(name)?;
        let host = real_host(name);
        if let Some(mut tls) = entry.tls {
            unset_if_empty([&mut tls.ca_file, &mut tls.cert_file, &mut tls.key_file]);
            if tls.cert_file.is_some() != tls.key_file.is_some() {
                return Err(Problem::Rule("cert_file and key_file must be given together"));
            }
            if let Some(path) = tls.files().find(|path| !path.starts_with('/')) {
                return Err(Problem::RelativePath(path.clone()));
            }
            self.tls.insert(host.to_owned(), tls);
        }
        let Some(entry) = entry.auth.filter(|auth| *auth != AuthEntry::default()) else {
            return Ok(());
        };
        if name == ANY {
            return Err(Problem::Rule(
                "credentials need a host; otherwise any pod could have them sent anywhere",
            ));
        }
        let plain = RegistryAuth {
            username: entry.username,
            password: entry.password,
            identity_token: entry.identity_token,
            server: format!("https://{host}"),
        };
        let auth = plain.with_encoded(&entry.auth)?;
        if auth.username.is_empty() && auth.identity_token.is_empty() {
            return Err(Problem::Rule(
                "auth needs a username and a password, `auth`, or an identity_token",
            ));
        }
        self.auth.insert(host.to_owned(), auth);
        Ok(())
    }
}

impl Endpoint {
    /// Parses a mirror's URL. Errors don't quote it, because it may hold a password.
    fn parse(url: &str) -> Result<Self, Problem> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
        let rest = rest.trim_end_matches('/');
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if host.contains('@') {
            return Err(Problem::Rule(
                "a URL can't have credentials; put them under `configs`",
            ));
        }
        if !matches!(scheme, "http" | "https") || !is_host(host) || !is_plain(path) {
            return Err(Problem::Rule(
                "expected a URL like https://mirror.example.com:5000",
            ));
        }
        Ok(Self {
            url: format!("{scheme}://{rest}"),
            host: host.to_owned(),
            is_api_root: !path.is_empty(),
        })
    }

    fn from_host(host: &str) -> Self {
        Self {
            url: format!("https://{host}"),
            host: host.to_owned(),
            is_api_root: false,
        }
    }
}

impl Tls {
    fn files(&self) -> impl Iterator<Item = &String> {
        [&self.ca_file, &self.cert_file, &self.key_file]
            .into_iter()
            .flatten()
    }
}

impl Proxy {
    fn check(&self) -> Result<(), Problem> {
        for url in self.http_proxy.iter().chain(&self.https_proxy) {
            let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
            let host = rest.rsplit('@').next().unwrap_or(rest).trim_end_matches('/');
            if !matches!(scheme, "http" | "https" | "socks5") || !is_host(host) || !is_plain(url) {
                return Err(Problem::Rule("expected a URL like http://proxy.example.com:3128"));
            }
        }
        match self.no_proxy.iter().find(|entry| !is_plain(entry)) {
            Some(entry) => Err(Problem::NoProxy(entry.clone())),
            None => Ok(()),
        }
    }
}

/// Programs in Go write an empty string for a field that isn't set.
fn unset_if_empty<const N: usize>(fields: [&mut Option<String>; N]) {
    for field in fields {
        field.take_if(|text| text.is_empty());
    }
}

/// Quotes `text` as a TOML string. TOML's escapes include those of JSON.
pub fn toml_string(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    json.replace('\u{7f}', "\\u007f")
}

fn at(field: &str) -> impl Fn(Problem) -> RegistriesError {
    move |problem| RegistriesError {
        field: field.to_owned(),
        problem,
    }
}

fn real_host(registry: &str) -> &str {
    match registry {
        DOCKER_HUB | "index.docker.io" => DOCKER_HUB_HOST,
        host => host,
    }
}

fn check_name(name: &str) -> Result<(), Problem> {
    if name == ANY || is_host(name) {
        return Ok(());
    }
    Err(Problem::Rule(
        "expected a host like registry.example.com:5000, without a scheme or path, or `*`",
    ))
}

/// Whether `text` is a host name or IP address with an optional port.
/// Such a text is safe as a directory name.
fn is_host(text: &str) -> bool {
    let with_port = text.rsplit_once(':').filter(|_| !text.ends_with(']'));
    let (host, port) = with_port.unwrap_or((text, "443"));
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            host.starts_with(|c: char| c.is_ascii_alphanumeric())
                && host
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        }
    };
    is_valid && port.parse::<u16>().is_ok()
}

fn is_plain(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_graphic())
}
