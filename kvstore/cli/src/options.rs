//! The complete configuration: settings, and values derived from several of them.

use crate::catalogue;
use crate::flag::Support;
use crate::settings::{Settings, Source};
use crate::url::{Scheme, Url};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Why a configuration is invalid. The messages are etcd's where etcd rejects the same configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

impl ConfigError {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

/// The complete configuration of a member, checked as far as possible without looking at the machine.
#[derive(Debug, Clone)]
pub struct Options {
    pub settings: Settings,
    pub name: String,
    pub data_dir: PathBuf,
    pub listen_client: Vec<Url>,
    pub listen_client_http: Vec<Url>,
    pub listen_metrics: Vec<Url>,
    pub listen_peer: Vec<Url>,
    /// The advertised client URLs. `None` if `--listen-client-urls` was given without
    /// `--advertise-client-urls`.
    pub advertise_client: Option<Vec<Url>>,
    pub advertise_peer: Vec<Url>,
    /// The peer URLs of every member by name.
    pub initial_cluster: BTreeMap<String, Vec<Url>>,
}

/// The files that `trireme keys` creates.
const PKI_FILES: [(&str, &str); 6] = [
    ("cert-file", "store-member.crt"),
    ("key-file", "store-member.key"),
    ("trusted-ca-file", "store-ca.crt"),
    ("peer-cert-file", "store-member.crt"),
    ("peer-key-file", "store-member.key"),
    ("peer-trusted-ca-file", "store-ca.crt"),
];

impl Options {
    /// Completes the settings. `host` is this machine's address, if it has one.
    pub fn new(mut settings: Settings, host: Option<&str>) -> Result<Self, ConfigError> {
        let with_keys = settings.is_set("pki");
        expand_pki(&mut settings)?;
        // With `--pki`, the default scheme is https.
        let scheme = if with_keys { Scheme::Https } else { Scheme::Http };
        let urls = |name: &str| -> Vec<Url> {
            let urls = settings.urls(name);
            if settings.is_set(name) || !with_keys {
                return urls;
            }
            urls.iter().map(|url| Url::new(scheme, url.host())).collect()
        };
        let listen_client = urls("listen-client-urls");
        let listen_peer = urls("listen-peer-urls");
        let advertised = |name: &str, listen: &[Url]| -> Vec<Url> {
            // 0.0.0.0 can't be advertised, so use this machine's address (etcd
            // `UpdateDefaultClusterFromName`).
            match (listen.first(), host) {
                (Some(first), Some(host)) if !settings.is_set(name) && first.hostname() == "0.0.0.0" => {
                    vec![Url::new(scheme, &format!("{host}:{}", first.port()))]
                }
                _ => urls(name),
            }
        };
        // If a flag or a variable sets `listen-client-urls`, `advertise-client-urls` must be set too. With a
        // configuration file, it has a default instead (etcd `configFromCmdLine`).
        let missing = settings
            .source("listen-client-urls")
            .is_some_and(|source| source != Source::File)
            && !settings.is_set("advertise-client-urls");
        let advertise_client = (!missing).then(|| advertised("advertise-client-urls", &listen_client));
        let advertise_peer = advertised("initial-advertise-peer-urls", &listen_peer);
        let name = settings.text("name");
        let initial_cluster = initial_cluster(&settings, &name, with_keys, &advertise_peer)?;
        let data_dir = match settings.text("data-dir") {
            empty if empty.is_empty() => format!("{name}.etcd"),
            given => given,
        };
        Ok(Self {
            listen_client,
            listen_client_http: settings.urls("listen-client-http-urls"),
            listen_metrics: settings.urls("listen-metrics-urls"),
            listen_peer,
            advertise_client,
            advertise_peer,
            initial_cluster,
            name,
            data_dir: data_dir.into(),
            settings,
        })
    }

    /// Rejects settings that etcd supports and this store doesn't, and reports those without effect.
    ///
    /// # Errors
    /// When a flag has a value that would be ignored silently.
    pub fn check_supported(&self) -> Result<Vec<String>, ConfigError> {
        let mut remarks = self.settings.remarks().to_vec();
        for (flag, value) in self.settings.iter() {
            if *value == flag.default_value() {
                continue;
            }
            match flag.support {
                Support::Unsupported(reason) => {
                    return Err(ConfigError(format!("--{} is not supported: {reason}", flag.name)));
                }
                Support::NoEffect(reason) => remarks.push(format!("--{} has no effect: {reason}", flag.name)),
                _ => {}
            }
        }
        if self.settings.gate("LeaseCheckpoint") {
            remarks.push(
                "feature gate LeaseCheckpoint has no effect: leases always keep their age when the leader changes"
                    .to_owned(),
            );
        }
        Ok(remarks)
    }
}

/// Returns the peer URLs of the initial cluster by member name. The default is this member at its advertised
/// peer URLs. As in etcd, the flag's literal default applies instead if those URLs are set but the name is
/// `default`, except with `--pki`.
fn initial_cluster(
    settings: &Settings,
    name: &str,
    with_keys: bool,
    advertise_peer: &[Url],
) -> Result<BTreeMap<String, Vec<Url>>, ConfigError> {
    let is_derived = with_keys || name != "default" || !settings.is_set("initial-advertise-peer-urls");
    let text = if is_derived && !settings.is_set("initial-cluster") {
        let own: Vec<String> = advertise_peer.iter().map(|url| format!("{name}={url}")).collect();
        own.join(",")
    } else {
        settings.text("initial-cluster")
    };
    let mut cluster: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for member in text.split(',').filter(|member| !member.is_empty()) {
        let (name, url) = member.split_once('=').unwrap_or((member, ""));
        let url = Url::parse(url.trim())
            .map_err(|reason| ConfigError(format!("error setting up initial cluster: {reason}")))?;
        cluster.entry(name.to_owned()).or_default().push(url);
    }
    cluster.values_mut().for_each(|urls| urls.sort());
    Ok(cluster)
}

/// Expands `--pki` into the flags for the files in that directory.
/// Flags that are set explicitly take precedence.
fn expand_pki(settings: &mut Settings) -> Result<(), ConfigError> {
    if !settings.is_set("pki") {
        return Ok(());
    }
    let dir = PathBuf::from(settings.text("pki"));
    let mut put = |name: &str, value: &str| {
        let flag = catalogue::find(name).expect("a test checks that these flags exist");
        if settings.is_set(name) {
            return Ok(());
        }
        settings
            .set(flag, value, Source::Flag)
            .map_err(|error| ConfigError(error.to_string()))
    };
    for (name, file) in PKI_FILES {
        put(name, &dir.join(file).to_string_lossy())?;
    }
    put("client-cert-auth", "true")?;
    put("peer-client-cert-auth", "true")
}
