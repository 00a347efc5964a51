//! Derives the keys and flags of `trireme server` from kubeadm's control plane.
//!
//! An imported server gets `cni: none`, and `kubelet-insecure-tls` unless kube-apiserver verified the kubelets.

use super::flags::{Setting, Sorted};
use super::kubeadm::{API_SERVER, CONTROLLERS, Component, SCHEDULER, endpoint_in};
use anyhow::{Context as _, ensure};
use apiserver_server::store_health::host;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use trireme_config::configuration::API_PORT;
use trireme_config::pki;

/// The newest minor version of Kubernetes whose fields we know.
const KNOWN_MINOR: u32 = 36;
pub const ENCRYPTION_FLAG: &str = "encryption-provider-config";

/// What a server takes over from kubeadm's control plane.
/// It holds private keys, so it doesn't implement `Debug`.
pub struct Carried {
    /// The contents of key files, by their names in our PKI directory.
    pub keys: BTreeMap<String, String>,
    /// Flags of `trireme server`.
    pub settings: Vec<Setting>,
    pub address: Option<IpAddr>,
    /// The text of the `EncryptionConfiguration`.
    pub encryption: Option<String>,
    pub etcd_prefix: String,
    /// One line for each setting that can't be carried over.
    pub losses: Vec<String>,
    /// The flags that Trireme doesn't need, by the reason.
    pub without_effect: BTreeMap<&'static str, Vec<String>>,
}

impl Carried {
    /// Reads the manifests and keys in kubeadm's `directory`.
    pub fn read(directory: &Path) -> anyhow::Result<Self> {
        let api = Component::read(directory, API_SERVER)?;
        let controllers = Component::read(directory, CONTROLLERS)?;
        let scheduler = Component::read(directory, SCHEDULER)?;
        let keys = keys(&api, &controllers)?;
        let Sorted {
            mut settings,
            mut losses,
            without_effect,
        } = Sorted::new(&api, [&controllers, &scheduler]);
        if let Some(minor) = api.minor_version().filter(|minor| *minor > KNOWN_MINOR) {
            losses.push(format!(
                "the fields that Kubernetes 1.{minor} has added since 1.{KNOWN_MINOR}"
            ));
        }
        let mut flags = vec![format!("--listen={}", listen(&api)?)];
        // A copy of kubeadm's directory may lack this file. It only orders the names.
        let shared = endpoint_in(&directory.join("admin.conf")).unwrap_or_default();
        flags.extend(endpoints(&api, shared.as_deref().map(host))?);
        match api.value("kubelet-certificate-authority") {
            None => flags.push("--kubelet-insecure-tls".to_owned()),
            Some(_) if api.file("kubelet-certificate-authority")?.trim() == keys["ca.crt"].trim() => {}
            Some(_) => losses.push(
                "--kubelet-certificate-authority of kube-apiserver, which isn't the cluster's CA".to_owned(),
            ),
        }
        let address = api.value("advertise-address").map(str::parse).transpose();
        let encryption = api.value(ENCRYPTION_FLAG).map(|_| api.file(ENCRYPTION_FLAG));
        settings.push(Setting {
            name: "listen".to_owned(),
            words: flags,
            origin: None,
        });
        Ok(Self {
            keys,
            settings,
            address: address.context("failed to parse --advertise-address of kube-apiserver")?,
            encryption: encryption.transpose()?,
            etcd_prefix: api.value("etcd-prefix").unwrap_or("/registry").to_owned(),
            losses,
            without_effect,
        })
    }
}

fn keys(api: &Component, controllers: &Component) -> anyhow::Result<BTreeMap<String, String>> {
    let ca = api.file("client-ca-file")?;
    let ca_key = controllers.file("cluster-signing-key-file");
    let ca_key = ca_key.context("Trireme issues its own certificates, so it needs the CA's key")?;
    ensure!(
        controllers.file("cluster-signing-cert-file")?.trim() == ca.trim(),
        "kube-controller-manager signs with another CA than the one in --client-ca-file; Trireme has one CA for both"
    );
    let is_pair = pki::is_key_of(&ca_key, &ca).context("failed to read the CA and its key")?;
    ensure!(
        is_pair,
        "--cluster-signing-key-file of kube-controller-manager isn't the key of the CA"
    );
    let mut public = String::new();
    for path in api.values("service-account-key-file") {
        public += trireme_host::files::read(&api.host_path(path))?.trim_end();
        public.push('\n');
    }
    let signing = api.file("service-account-signing-key-file")?;
    let is_pair = apiserver_server::is_verified_by(&signing, &public);
    ensure!(
        is_pair.context("failed to read the service account keys")?,
        "--service-account-signing-key-file of kube-apiserver matches no key in --service-account-key-file"
    );
    let keys = [
        ("ca.crt", ca),
        ("ca.key", ca_key),
        ("sa.key", signing),
        ("sa.pub", public),
    ];
    Ok(keys
        .into_iter()
        .map(|(name, text)| (name.to_owned(), text))
        .collect())
}

fn listen(api: &Component) -> anyhow::Result<SocketAddr> {
    let address = api
        .value("bind-address")
        .map_or(Ok(Ipv4Addr::UNSPECIFIED.into()), str::parse);
    let port = api.value("secure-port").map_or(Ok(API_PORT), str::parse);
    Ok(SocketAddr::new(
        address.context("failed to parse --bind-address of kube-apiserver")?,
        port.context("failed to parse --secure-port of kube-apiserver")?,
    ))
}

/// Returns the flags that keep the names of the API server's certificate, by which clients know it.
/// `shared` is the host of kubeadm's `controlPlaneEndpoint`.
fn endpoints(api: &Component, shared: Option<&str>) -> anyhow::Result<Vec<String>> {
    let mut names =
        pki::names_in(&api.file("tls-cert-file")?).context("failed to read kube-apiserver's certificate")?;
    // The first endpoint is the one that `trireme join` is told to use.
    names.sort_by_key(|name| (Some(name.as_str()) != shared, name.starts_with('*')));
    let service_range = api
        .value("service-cluster-ip-range")
        .and_then(|ranges| ranges.split(',').next());
    let service_range = service_range.and_then(kuberules::address::sloppy_cidr);
    let mut flags = Vec::new();
    for name in names {
        let is_service = |ip: IpAddr| service_range.is_some_and(|range| range.contains(&ip));
        if let Some(domain) = name.strip_prefix("kubernetes.default.svc.") {
            // kubeadm gives the cluster's domain to no component of the control plane.
            if !flags
                .iter()
                .any(|flag: &String| flag.starts_with("--cluster-domain"))
            {
                flags.push(format!("--cluster-domain={domain}"));
            }
        } else if !["kubernetes", "kubernetes.default", "kubernetes.default.svc"].contains(&name.as_str())
            && !name.parse().is_ok_and(is_service)
        {
            flags.push(format!("--endpoint={name}"));
        }
    }
    Ok(flags)
}
