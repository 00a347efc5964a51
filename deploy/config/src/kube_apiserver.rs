//! kube-apiserver's command line, for the binary under that name.
//!
//! A flag works, or is logged as having no effect, or is refused by name with a reason. The defaults are
//! kube-apiserver's, not those of `trireme apiserver`. Sources: `cmd/kube-apiserver/app/options` and
//! `pkg/controlplane/apiserver/options` (1.36).

pub mod catalogue;
mod command_line;
#[cfg(test)]
mod tests;

use crate::flags::{ApiSettings, CLUSTER_DOMAIN, Protection, Tolerations, duration};
use anyhow::{Context as _, bail, ensure};
use apiserver_server::{
    AbacPolicy, ApiServer, ApiServerConfig, KubeletConfig, OptionalApi, Plugin, Presence, RequestHeaders,
    ServiceAccountConfig, ServingLimits, StoreConfig, TransportSecurity,
};
use clap::{CommandFactory as _, Parser};
use http::HeaderName;
use ipnet::IpNet;
use jiff::Timestamp;
use kuberules::address::sloppy_cidr;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::Env;
use trireme_host::{files, ip};
use trireme_tls::{CertificateAuthority, ClientTls, IdentityFiles, ProxyTrust, TlsFiles, TlsPolicy, Trust};

/// The name under which the binary takes these flags.
pub const PROGRAM: &str = "kube-apiserver";
const ALWAYS_ALLOW: &str = "AlwaysAllow";

/// Trireme's API server with the flags of kube-apiserver.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "Kubernetes",
    bin_name = PROGRAM,
    version = "v1.36.0+trireme",
    max_term_width = 100,
    args_override_self = true,
    after_help = catalogue::help(),
    mut_arg("default_not_ready_toleration_seconds", |flag| flag.default_value("300")),
    mut_arg("default_unreachable_toleration_seconds", |flag| flag.default_value("300")),
    mut_arg("authorization_mode", |flag| flag.help("Authorizers, in order [default: AlwaysAllow]")),
    mut_arg("service_account_issuer", |flag| flag.required(true).help("Issuer of service account tokens; repeatable")),
    mut_arg("hardened", |flag| flag.hide(true)),
    mut_arg("kubelet_insecure_tls", |flag| flag.hide(true)),
)]
pub struct KubeApiserver {
    /// Address to listen on
    #[arg(long, value_name = "IP", default_value = "0.0.0.0")]
    bind_address: IpAddr,
    /// Port to listen on
    #[arg(long, value_name = "PORT", default_value_t = 6443, value_parser = clap::value_parser!(u16).range(1..))]
    secure_port: u16,
    /// Address at which pods reach this server [default: the bind address, or else that of the default route]
    #[arg(long, value_name = "IP")]
    advertise_address: Option<IpAddr>,
    /// With `none`, the server doesn't maintain the endpoints of the Service `kubernetes`
    #[arg(long, value_name = "TYPE", default_value = "lease", value_parser = ["lease", "master-count", "none"])]
    endpoint_reconciler_type: String,
    /// Directory with apiserver.crt and apiserver.key, which are created if they are missing
    #[arg(long, value_name = "DIRECTORY", default_value = "/var/run/kubernetes")]
    cert_dir: PathBuf,
    /// Serving certificate, instead of that in --cert-dir
    #[arg(long, value_name = "FILE", requires = "tls_private_key_file")]
    tls_cert_file: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    tls_private_key_file: Option<PathBuf>,
    /// Authorities of client certificates
    #[arg(long, value_name = "FILE")]
    client_ca_file: Option<PathBuf>,
    /// Authorities of proxies that may name the user in the headers of a request
    #[arg(long, value_name = "FILE")]
    requestheader_client_ca_file: Option<PathBuf>,
    /// Common names of these proxies [default: any]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    requestheader_allowed_names: Vec<String>,
    /// Headers with the user's name, such as X-Remote-User
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    requestheader_username_headers: Vec<HeaderName>,
    /// Headers with the user's UID
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    requestheader_uid_headers: Vec<HeaderName>,
    /// Headers with the user's groups
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    requestheader_group_headers: Vec<HeaderName>,
    /// Prefixes of the headers with the user's extra attributes
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    requestheader_extra_headers_prefix: Vec<HeaderName>,
    /// Static bearer tokens: a CSV file with the columns token, user, uid and groups
    #[arg(long, value_name = "FILE")]
    token_auth_file: Option<PathBuf>,
    /// Policy of the authorizer ABAC: a file with one JSON object on each line
    #[arg(long, value_name = "FILE")]
    authorization_policy_file: Option<PathBuf>,
    /// URLs of the store's members
    #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
    etcd_servers: Vec<String>,
    /// Authorities of the store [default: those of the machine]
    #[arg(long, value_name = "FILE")]
    etcd_cafile: Option<PathBuf>,
    /// Client certificate for the store
    #[arg(long, value_name = "FILE", requires = "etcd_keyfile")]
    etcd_certfile: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "etcd_certfile")]
    etcd_keyfile: Option<PathBuf>,
    /// Private key that signs service account tokens
    #[arg(long, value_name = "FILE")]
    service_account_signing_key_file: PathBuf,
    /// Further keys or certificates that verify service account tokens; repeatable
    #[arg(long, value_name = "FILE")]
    service_account_key_file: Vec<PathBuf>,
    /// Address range of Services, and one of the other IP family after a comma
    #[arg(long, value_name = "RANGE[,RANGE]", default_value = "10.0.0.0/24", value_parser = ranges)]
    service_cluster_ip_range: (IpNet, Option<IpNet>),
    /// Client certificate for kubelets
    #[arg(long, value_name = "FILE", requires = "kubelet_client_key")]
    kubelet_client_certificate: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "kubelet_client_certificate")]
    kubelet_client_key: Option<PathBuf>,
    /// Authorities of the kubelets' serving certificates [default: any certificate is accepted]
    #[arg(long, value_name = "FILE")]
    kubelet_certificate_authority: Option<PathBuf>,
    /// With the next flag, the number of requests that are served at once
    #[arg(long, value_name = "NUMBER", default_value = "400")]
    max_requests_inflight: NonZeroUsize,
    /// See --max-requests-inflight
    #[arg(long, value_name = "NUMBER", default_value = "200")]
    max_mutating_requests_inflight: NonZeroUsize,
    /// Timeout of requests that aren't long-running
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    request_timeout: Duration,
    /// Directives of the header Strict-Transport-Security, such as max-age=31536000,includeSubDomains
    #[arg(long, value_name = "LIST")]
    strict_transport_security_directives: Option<TransportSecurity>,
    /// A watch without a timeout ends after a random time between this and twice this
    #[arg(long, value_name = "SECONDS", default_value = "1800")]
    min_request_timeout: u32,
    #[command(flatten)]
    tolerations: Tolerations,
    #[command(flatten)]
    pub api: ApiSettings,
    #[command(flatten)]
    pub protection: Protection,
    /// What to log about flags without effect.
    #[arg(skip)]
    pub notices: Vec<String>,
    #[arg(skip)]
    disabled_apis: Vec<OptionalApi>,
}

impl KubeApiserver {
    /// Parses the arguments after the program's name.
    ///
    /// # Errors
    /// Fails if a flag is unknown, refused or invalid. `--help` and `--version` return a [`clap::Error`].
    pub fn read(arguments: &[String]) -> anyhow::Result<Self> {
        let sorted = command_line::sort(&Self::command(), arguments)?;
        let mut options = Self::try_parse_from([PROGRAM.to_owned()].into_iter().chain(sorted.flags))?;
        options.notices = sorted.notices;
        options.disabled_apis = sorted.disabled;
        if options.endpoint_reconciler_type == "master-count" {
            let notice = "--endpoint-reconciler-type=master-count has no effect: the servers are found by their leases";
            options.notices.push(notice.to_owned());
        }
        if !options
            .api
            .enable_admission_plugins
            .contains(&Plugin::NodeRestriction)
        {
            options
                .api
                .disable_admission_plugins
                .push(Plugin::NodeRestriction);
        }
        options.api.check()?;
        let reviewers = &mut options.protection.reviewers;
        ensure!(
            reviewers.authorization_mode.iter().any(|mode| mode == "ABAC")
                == options.authorization_policy_file.is_some(),
            "the mode ABAC and --authorization-policy-file need each other"
        );
        if let Some(file) = &options.authorization_policy_file {
            let policy = AbacPolicy::read(&files::read(file)?);
            reviewers.abac = Some(policy.with_context(|| file.display().to_string())?);
        }
        if reviewers.authorization_mode.is_empty() && reviewers.authorization_config.is_none() {
            reviewers.authorization_mode.push(ALWAYS_ALLOW.to_owned());
        }
        if reviewers
            .authorization_mode
            .iter()
            .any(|mode| mode == ALWAYS_ALLOW)
            && reviewers.anonymous_auth.replace(false) != Some(false)
        {
            let notice = "anonymous requests are refused, because the authorizer AlwaysAllow would allow them everything";
            options.notices.push(notice.to_owned());
        }
        Ok(options)
    }

    pub fn serving_files(&self) -> IdentityFiles {
        pair(&self.tls_cert_file, &self.tls_private_key_file).unwrap_or_else(|| IdentityFiles {
            cert: self.cert_dir.join("apiserver.crt"),
            key: self.cert_dir.join("apiserver.key"),
        })
    }

    /// Builds the server, and creates its serving certificate if it has none.
    ///
    /// # Errors
    /// Fails if a file is missing or can't be used.
    pub fn server(&self, env: Env) -> anyhow::Result<ApiServer> {
        let mut server = ApiServer::new(self.config(env.clock.now())?, env)?;
        for file in &self.service_account_key_file {
            server = server
                .with_account_keys(&files::read(file)?)
                .with_context(|| file.display().to_string())?;
        }
        if let Some(file) = &self.requestheader_client_ca_file {
            let proxies = ProxyTrust {
                ca_pem: files::read(file)?,
                names: self.requestheader_allowed_names.clone(),
            };
            let headers = RequestHeaders {
                username: self.requestheader_username_headers.clone(),
                uid: self.requestheader_uid_headers.clone(),
                groups: self.requestheader_group_headers.clone(),
                extra_prefixes: self.requestheader_extra_headers_prefix.clone(),
            };
            server = server
                .with_authenticating_proxies(proxies, headers)
                .with_context(|| file.display().to_string())?;
        }
        let server = server
            .without_apis(self.disabled_apis.clone())
            .with_tolerations(self.tolerations.defaults())
            .with_transport_security(self.strict_transport_security_directives.clone())
            .with_presence(Presence {
                has_endpoint: self.endpoint_reconciler_type != "none",
                hostname: Some(
                    files::read(Path::new("/proc/sys/kernel/hostname"))?
                        .trim()
                        .to_owned(),
                ),
            });
        self.protection.apply(self.api.apply(server)?)
    }

    fn config(&self, now: Timestamp) -> anyhow::Result<ApiServerConfig> {
        let serving = self.serving_files();
        let address = self.advertised();
        if self.tls_cert_file.is_none() && !serving.cert.exists() && !serving.key.exists() {
            self.create_certificate(&serving, address, now)?;
        }
        let read = |file: &Option<PathBuf>| file.as_deref().map_or(Ok(String::new()), files::read);
        let kubelet = pair(&self.kubelet_client_certificate, &self.kubelet_client_key).map(|client| {
            anyhow::Ok(KubeletConfig {
                client: client.read()?,
                client_files: Some(client),
                ca_pem: read(&self.kubelet_certificate_authority)?,
                insecure_tls: self.kubelet_certificate_authority.is_none(),
            })
        });
        Ok(ApiServerConfig {
            listen: vec![SocketAddr::new(self.bind_address, self.secure_port).to_string()],
            advertise_address: address.to_string(),
            advertise_port: None,
            serving: Some(serving.read()?),
            client_ca_pem: read(&self.client_ca_file)?,
            store: self.store()?,
            service_account: ServiceAccountConfig {
                signing_key_pem: files::read(&self.service_account_signing_key_file)?,
                issuer: self.api.issuer(CLUSTER_DOMAIN),
            },
            static_tokens: apiserver_server::static_tokens(&read(&self.token_auth_file)?)?,
            service_cidr: self.service_cluster_ip_range.0,
            second_service_cidr: self.service_cluster_ip_range.1,
            node_ports: self.api.node_ports(),
            kubelet: kubelet.transpose()?,
            limits: ServingLimits {
                request_timeout: self.request_timeout,
                min_watch_timeout: match self.min_request_timeout {
                    0 => ServingLimits::default().min_watch_timeout,
                    seconds => Duration::from_secs(seconds.into()),
                },
                max_reads: self.max_requests_inflight.get(),
                max_writes: self.max_mutating_requests_inflight.get(),
                ..ServingLimits::default()
            },
        })
    }

    fn advertised(&self) -> IpAddr {
        let bound = self.bind_address;
        match self.advertise_address {
            Some(address) if !address.is_unspecified() => address,
            _ if bound.is_unspecified() || bound.is_loopback() => ip::towards(ip::ELSEWHERE).unwrap_or(bound),
            _ => bound,
        }
    }

    /// Writes a certificate together with that of a new CA, so that clients can use the file as
    /// their CA bundle.
    fn create_certificate(&self, to: &IdentityFiles, address: IpAddr, now: Timestamp) -> anyhow::Result<()> {
        let mut names = crate::pki::Names::from_addresses(&[address]);
        names.own.extend(
            Some(self.bind_address)
                .filter(|bound| *bound != address && !bound.is_unspecified())
                .map(|bound| bound.to_string()),
        );
        match self.service_cluster_ip_range.0 {
            IpNet::V4(range) => names.service = range.hosts().next().unwrap_or(names.service),
            IpNet::V6(range) => names.own.extend(range.hosts().nth(1).map(|ip| ip.to_string())),
        }
        let authority = CertificateAuthority::generate(&format!("{address}-ca@{}", now.as_second()), now)?;
        let request = crate::pki::Holder::ApiServer.request(&names, crate::pki::VALIDITY);
        let identity = authority.issue(&request, now)?;
        create_directory(&self.cert_dir)?;
        files::write(&to.key, identity.key_pem.as_bytes(), files::SECRET)?;
        files::write(
            &to.cert,
            (identity.cert_pem + authority.cert_pem()).as_bytes(),
            files::PUBLIC,
        )
    }

    fn store(&self) -> anyhow::Result<StoreConfig> {
        let identity = pair(&self.etcd_certfile, &self.etcd_keyfile);
        let has_files = identity.is_some() || self.etcd_cafile.is_some();
        let mut endpoints = Vec::new();
        let mut secure = None;
        for url in &self.etcd_servers {
            let (is_secure, address) = match url.split_once("://") {
                Some(("http", address)) => (false, address),
                Some(("https", address)) => (true, address),
                Some(_) => bail!("--etcd-servers {url}: only http and https are supported"),
                None => (has_files, url.as_str()),
            };
            ensure!(
                *secure.get_or_insert(is_secure) == is_secure,
                "--etcd-servers mixes http and https"
            );
            endpoints.push(address.trim_end_matches('/').to_owned());
        }
        let trust = self.etcd_cafile.clone().map_or(Trust::System, Trust::File);
        let tls = match identity {
            _ if secure != Some(true) => None,
            Some(identity) => {
                let files = TlsFiles {
                    identity,
                    trust: Some(trust),
                    revoked: None,
                };
                Some(ClientTls::from_files(files, TlsPolicy::default())?)
            }
            None => Some(ClientTls::new(&trust.read()?.unwrap_or_default(), None)?),
        };
        Ok(StoreConfig {
            endpoints,
            tls,
            encryption_key: None,
        })
    }
}

fn ranges(text: &str) -> anyhow::Result<(IpNet, Option<IpNet>)> {
    let range = |text: &str| sloppy_cidr(text.trim()).with_context(|| format!("{text:?} isn't a CIDR"));
    let Some((first, second)) = text.split_once(',') else {
        return Ok((range(text)?, None));
    };
    let (first, second) = (range(first)?, range(second)?);
    let differ = first.addr().is_ipv4() != second.addr().is_ipv4();
    ensure!(differ, "the ranges must be of different IP families");
    Ok((first, Some(second)))
}

fn pair(cert: &Option<PathBuf>, key: &Option<PathBuf>) -> Option<IdentityFiles> {
    let (cert, key) = cert.clone().zip(key.clone())?;
    Some(IdentityFiles { cert, key })
}

fn create_directory(path: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(path).with_context(|| format!("failed to create {}", path.display()))
}
