//! Rejects what etcd rejects before it starts, in the same order and with the same messages
//! (`embed.Config.Validate`, `embed.configureClientListeners`,
//! `config.ServerConfig.VerifyBootstrap`; 3.6 to 3.8).

use crate::options::{ConfigError, Options};
use crate::settings::{Settings, Source};
use crate::url::{Scheme, Url, join};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum election timeout in milliseconds.
const MAX_ELECTION: u64 = 50_000;

/// Checks everything that doesn't need the data directory.
pub fn validate(options: &Options) -> Result<(), ConfigError> {
    let settings = &options.settings;
    logging(settings)?;
    let listeners = [
        &options.listen_peer,
        &options.listen_client,
        &options.listen_client_http,
        &options.listen_metrics,
    ];
    for url in listeners.into_iter().flatten() {
        url.check_bind().map_err(|error| ConfigError(error.to_string()))?;
    }
    advertised(options)?;
    bootstrap_flags(settings)?;
    timing(settings)?;
    if options.advertise_client.is_none() {
        return reject("--advertise-client-urls is required when --listen-client-urls is set explicitly");
    }
    match settings.text("auto-compaction-mode").as_str() {
        "periodic" | "revision" => {}
        "" => return reject("undefined auto-compaction-mode"),
        other => return reject(format!("unknown auto-compaction-mode {other:?}")),
    }
    if settings.gate("LeaseCheckpointPersist") && !settings.gate("LeaseCheckpoint") {
        return reject(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint",
        );
    }
    if settings.nanoseconds("compact-hash-check-time") <= 0 {
        return reject(format!(
            "--compact-hash-check-time must be >0 (set to {}s)",
            settings.nanoseconds("compact-hash-check-time") / 1_000_000_000
        ));
    }
    tls_versions(settings)?;
    tls_files(options)
}

fn reject<T>(text: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError(text.into()))
}

fn logging(settings: &Settings) -> Result<(), ConfigError> {
    match settings.text("logger").as_str() {
        "zap" => {}
        "capnslog" => return reject("--logger=capnslog is removed in v3.5"),
        other => return reject(format!("unknown logger option {other:?}")),
    }
    let outputs = settings.list("log-outputs");
    if outputs.len() > 1 && outputs.iter().any(|output| output == "default") {
        return reject("multi logoutput for \"default\" is not supported yet");
    }
    let level = settings.text("log-level");
    if !matches!(
        level.to_ascii_lowercase().as_str(),
        "debug" | "info" | "warn" | "error" | "dpanic" | "panic" | "fatal"
    ) {
        return reject(format!("unrecognized level: {level:?}"));
    }
    let format = settings.text("log-format");
    if !matches!(format.as_str(), "" | "json" | "console") {
        return reject(format!(
            "unknown log format: {format}, supported values json, console"
        ));
    }
    Ok(())
}

fn advertised(options: &Options) -> Result<(), ConfigError> {
    let check = |urls: &[Url]| urls.iter().try_for_each(Url::check_host);
    if let Err(reason) = check(&options.advertise_peer) {
        return reject(format!(
            "--initial-advertise-peer-urls {:?} must be \"host:port\" ({reason})",
            join(&options.advertise_peer)
        ));
    }
    let clients = options.advertise_client.as_deref().unwrap_or_default();
    if let Err(reason) = check(clients) {
        return reject(format!(
            "--advertise-client-urls {:?} must be in the format \"host:port\", \"unix:/path/to/socket\" or \
             \"unixs:/path/to/socket\" ({reason})",
            join(clients)
        ));
    }
    Ok(())
}

fn bootstrap_flags(settings: &Settings) -> Result<(), ConfigError> {
    let endpoints = settings.list("discovery-endpoints");
    let dns = !settings.text("discovery-srv").is_empty();
    let v3 = !endpoints.is_empty();
    let named = settings.is_set("initial-cluster") && !settings.text("initial-cluster").is_empty();
    if [named, dns, v3].into_iter().filter(|set| *set).count() > 1 {
        return reject(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\"",
        );
    }
    if settings.text("discovery-token").is_empty() == v3 {
        return reject("both --discovery-token and --discovery-endpoints must be set");
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        return reject("--discovery-endpoints must not contain empty endpoints");
    }
    // `discovery-fallback: proxy` is accepted in a configuration file, because etcd's own sample
    // file contains it.
    let fallback = settings.source("discovery-fallback");
    if settings.text("discovery-fallback") == "proxy" && fallback.is_some_and(|source| source != Source::File)
    {
        return reject("v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"");
    }
    Ok(())
}

fn timing(settings: &Settings) -> Result<(), ConfigError> {
    let heartbeat = settings.uint("heartbeat-interval");
    let election = settings.uint("election-timeout");
    if heartbeat == 0 {
        return reject("--heartbeat-interval must be >0 (set to 0ms)");
    }
    if election == 0 {
        return reject("--election-timeout must be >0 (set to 0ms)");
    }
    if heartbeat.saturating_mul(5) > election {
        return reject(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
        ));
    }
    if election > MAX_ELECTION {
        return reject(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than {MAX_ELECTION}ms"
        ));
    }
    Ok(())
}

fn tls_versions(settings: &Settings) -> Result<(), ConfigError> {
    let number = |name: &str| match settings.text(name).as_str() {
        "" => Ok(0),
        "TLS1.2" => Ok(12),
        "TLS1.3" => Ok(13),
        other => reject(format!(
            "unexpected TLS version {other:?} (must be one of: TLS1.2, TLS1.3)"
        )),
    };
    let min = number("tls-min-version")?;
    let max = number("tls-max-version")?;
    if max != 0 && min > max {
        return reject(format!(
            "min version ({}) is greater than max version ({})",
            settings.text("tls-min-version"),
            settings.text("tls-max-version")
        ));
    }
    if min == 13 && !settings.list("cipher-suites").is_empty() {
        return reject("cipher suites cannot be configured when only TLS1.3 is enabled");
    }
    Ok(())
}

/// Checks that the files needed by the listeners are set.
fn tls_files(options: &Options) -> Result<(), ConfigError> {
    let settings = &options.settings;
    for prefix in ["", "peer-"] {
        let file = |name: &str| settings.text(&format!("{prefix}{name}"));
        let cert = file("cert-file");
        let key = file("key-file");
        if cert.is_empty() != key.is_empty() {
            return reject(format!(
                "KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
            ));
        }
        let cert = file("client-cert-file");
        let key = file("client-key-file");
        if cert.is_empty() != key.is_empty() {
            return reject(format!(
                "ClientKeyFile and ClientCertFile must both be present or both absent: key: {key}, cert: {cert}]"
            ));
        }
    }
    for prefix in ["client", "peer"] {
        let names = settings.list(&format!("{prefix}-cert-allowed-cn"));
        let hosts = settings.list(&format!("{prefix}-cert-allowed-hostname"));
        if !names.is_empty() && !hosts.is_empty() {
            return reject(format!(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns={}, hostnames={})",
                quoted(&names),
                quoted(&hosts)
            ));
        }
    }
    let bare = |file: &str, auto: &str| settings.text(file).is_empty() && !settings.bool(auto);
    if bare("cert-file", "auto-tls") {
        let mut clients = options.listen_client.iter().chain(&options.listen_client_http);
        if let Some(url) = clients.find(|url| url.is_secure()) {
            return reject(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
            ));
        }
        if options.listen_metrics.iter().any(Url::is_secure) {
            return reject(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
            );
        }
    }
    if bare("peer-cert-file", "peer-auto-tls")
        && let Some(url) = options.listen_peer.iter().find(|url| url.is_secure())
    {
        return reject(format!(
            "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
            url.host()
        ));
    }
    let addresses: BTreeSet<String> = options.listen_client.iter().map(Url::bind_address).collect();
    match options
        .listen_client_http
        .iter()
        .find(|url| addresses.contains(&url.bind_address()))
    {
        Some(url) => reject(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
        )),
        None => Ok(()),
    }
}

/// Rejects a directory with etcd's data (`member/`), because this store can't read it.
pub fn check_no_etcd_data(options: &Options) -> Result<(), ConfigError> {
    let dir = &options.data_dir;
    if !dir.join("member").exists() {
        return Ok(());
    }
    reject(format!(
        "--data-dir {0} holds the data of an etcd member, which can't be opened: restore a snapshot that etcd saved, \
         or {0}/member/snap/db with --skip-hash-check, into another directory (`snapshot restore`)",
        dir.display()
    ))
}

/// Checks the initial cluster before the first start.
/// `resolve` returns the sorted addresses of a `host:port`.
///
/// # Errors
/// When this member isn't part of the initial cluster.
pub fn bootstrap(
    options: &Options,
    resolve: impl Fn(&str) -> std::io::Result<Vec<String>>,
) -> Result<(), ConfigError> {
    let name = &options.name;
    let cluster = &options.initial_cluster;
    let Some(own) = cluster.get(name) else {
        return reject(format!(
            "couldn't find local name {name:?} in the initial cluster configuration"
        ));
    };
    if options.settings.text("initial-cluster-state") == "new" {
        matching(name, own, &options.advertise_peer, resolve)?;
    }
    let mut seen = BTreeSet::new();
    if !cluster.values().flatten().all(|url| seen.insert(url)) {
        return reject(format!("initial cluster {} has duplicate url", render(cluster)));
    }
    Ok(())
}

/// The URLs of this member in the cluster must equal the advertised ones, or resolve to the same addresses.
fn matching(
    name: &str,
    own: &[Url],
    advertised: &[Url],
    resolve: impl Fn(&str) -> std::io::Result<Vec<String>>,
) -> Result<(), ConfigError> {
    let missing = |from: &[Url], to: &[Url]| -> Vec<String> {
        from.iter()
            .filter(|url| !to.contains(url))
            .map(ToString::to_string)
            .collect()
    };
    let unadvertised = missing(own, advertised);
    let unlisted = missing(advertised, own);
    if unadvertised.is_empty() && unlisted.is_empty() {
        return Ok(());
    }
    let addresses = |urls: &[Url]| -> Result<Vec<(Scheme, Vec<String>)>, ConfigError> {
        let mut all = Vec::new();
        for url in urls {
            let found = if url.is_socket() {
                vec![url.host().to_owned()]
            } else {
                resolve(url.host())
                    .map_err(|error| ConfigError(format!("failed to resolve {url} ({error})")))?
            };
            all.push((url.scheme(), found));
        }
        all.sort();
        Ok(all)
    };
    let reason = match (addresses(own), addresses(advertised)) {
        (Ok(own), Ok(advertised)) if own == advertised => return Ok(()),
        (Ok(_), Ok(_)) => "they resolve to different addresses".to_owned(),
        (Err(error), _) | (_, Err(error)) => error.to_string(),
    };
    if !unadvertised.is_empty() {
        let listed: Vec<String> = unadvertised.iter().map(|url| format!("{name}={url}")).collect();
        return reject(format!(
            "--initial-cluster has {} but missing from --initial-advertise-peer-urls={} ({reason})",
            listed.join(","),
            join(advertised)
        ));
    }
    reject(format!(
        "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
        unlisted.join(","),
        render(&BTreeMap::from([(name.to_owned(), advertised.to_vec())]))
    ))
}

fn render(cluster: &BTreeMap<String, Vec<Url>>) -> String {
    let pairs: Vec<String> = cluster
        .iter()
        .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")))
        .collect();
    pairs.join(",")
}

/// A list of words as Go's `%q` writes it.
fn quoted(words: &[String]) -> String {
    let quoted: Vec<String> = words.iter().map(|word| format!("{word:?}")).collect();
    format!("[{}]", quoted.join(" "))
}
