//! Which certificates a machine has, and the subject and names of each.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use trireme_tls::{CertificateRequest, Usage};

/// Cluster IP of the `kubernetes` Service with the default Service CIDR.
const KUBERNETES_SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);

/// The names and addresses that a machine's certificates must cover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    /// IP addresses and DNS names of the machine.
    pub own: Vec<String>,
    /// Address of the Service `default/kubernetes`.
    pub service: Ipv4Addr,
    /// The cluster's DNS domain.
    pub domain: String,
}

impl Names {
    /// Returns the full DNS name of the Service `default/kubernetes`.
    pub(super) fn for_service(&self) -> String {
        format!("kubernetes.default.svc.{}", self.domain)
    }

    pub fn from_addresses(addresses: &[IpAddr]) -> Self {
        Self {
            own: addresses.iter().map(IpAddr::to_string).collect(),
            service: KUBERNETES_SERVICE,
            domain: crate::flags::CLUSTER_DOMAIN.to_owned(),
        }
    }
}

/// The owner of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    ApiServer,
    /// The API server, when it connects to kubelets.
    KubeletClient,
    Admin,
    ControllerManager,
    Scheduler,
    /// A store member, serving clients and peers.
    StoreMember,
    /// The API server as a client of the store.
    StoreClient,
}

/// Every certificate of a server.
pub const SERVER_HOLDERS: [Holder; 7] = [
    Holder::ApiServer,
    Holder::KubeletClient,
    Holder::Admin,
    Holder::ControllerManager,
    Holder::Scheduler,
    Holder::StoreMember,
    Holder::StoreClient,
];
/// The certificates of a machine with only a store member.
pub const STORE_HOLDERS: [Holder; 2] = [Holder::StoreMember, Holder::StoreClient];

impl Holder {
    pub(super) fn file(self) -> &'static str {
        match self {
            Self::ApiServer => "apiserver",
            Self::KubeletClient => "apiserver-kubelet-client",
            Self::Admin => "admin",
            Self::ControllerManager => "controller-manager",
            Self::Scheduler => "scheduler",
            Self::StoreMember => "store-member",
            Self::StoreClient => "apiserver-store-client",
        }
    }

    pub(crate) fn request(self, called: &Names, validity: Duration) -> CertificateRequest {
        let (common_name, organization, usage) = match self {
            Self::ApiServer => ("kube-apiserver", None, Usage::Server),
            Self::KubeletClient => (
                "kube-apiserver-kubelet-client",
                Some("system:masters"),
                Usage::Client,
            ),
            Self::Admin => ("kubernetes-admin", Some("system:masters"), Usage::Client),
            Self::ControllerManager => ("system:kube-controller-manager", None, Usage::Client),
            Self::Scheduler => ("system:kube-scheduler", None, Usage::Client),
            Self::StoreMember => ("store-member", None, Usage::Peer),
            Self::StoreClient => ("kube-apiserver", None, Usage::Client),
        };
        let mut names: Vec<String> = match self {
            Self::ApiServer => [
                "kubernetes",
                "kubernetes.default",
                "kubernetes.default.svc",
                &called.for_service(),
            ]
            .map(str::to_owned)
            .into_iter()
            .chain([called.service.to_string()])
            .collect(),
            _ => Vec::new(),
        };
        if usage != Usage::Client {
            names.extend(["localhost".to_owned(), "127.0.0.1".to_owned()]);
            names.extend(
                called
                    .own
                    .iter()
                    .filter(|name| !names.contains(name))
                    .cloned()
                    .collect::<Vec<_>>(),
            );
        }
        CertificateRequest {
            common_name: common_name.to_owned(),
            organizations: organization.iter().map(|o| (*o).to_owned()).collect(),
            subject_alt_names: names,
            usage,
            validity,
        }
    }

    /// Returns the file name, without the extension, of the CA that issues this holder's certificate.
    pub(super) fn ca(self) -> &'static str {
        match self {
            Self::StoreMember | Self::StoreClient => "store-ca",
            _ => "ca",
        }
    }
}
