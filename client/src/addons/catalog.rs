//! The add-ons, and the features that other local clusters have as add-ons but Trireme has built in.

use anyhow::bail;
use kuberules::built_in::Part;

pub struct Addon {
    pub name: &'static str,
    pub description: &'static str,
    /// The add-on's objects in YAML, in the order of their creation.
    pub objects: &'static str,
    /// The names and contents of the files in the add-on's ConfigMap.
    pub files: &'static [(&'static str, &'static str)],
    /// What to do next. `{kubectl}` stands for that command, and `{address}` for the load balancer's address.
    pub next: &'static str,
}

macro_rules! file_of {
    ($addon:literal, $name:literal) => {
        include_str!(concat!("../../addons/", $addon, "/", $name))
    };
}

pub const ADDONS: &[Addon] = &[
    Addon {
        name: "ingress",
        description: "Traefik serves Ingresses on ports 80 and 443 of the nodes",
        objects: file_of!("ingress", "objects.yaml"),
        files: &[],
        next: "publish a Service:\n\
               \x20 {kubectl} create ingress NAME --class traefik --rule '/*=SERVICE:80'\n\
               \x20 curl http://{address}/",
    },
    Addon {
        name: "registry",
        description: "Distribution stores images, which every node pulls from localhost:5000",
        objects: file_of!("registry", "objects.yaml"),
        files: &[
            ("registry.yaml", file_of!("registry", "registry.yaml")),
            ("proxy.yaml", file_of!("registry", "proxy.yaml")),
        ],
        next: "push an image, and run it as localhost:5000/NAME:TAG:\n\
               \x20 {kubectl} -n kube-system port-forward service/trireme-registry 5001:5000 &\n\
               \x20 docker push localhost:5001/NAME:TAG",
    },
    Addon {
        name: "monitoring",
        description: "Prometheus scrapes API servers, nodes, containers and annotated pods",
        objects: file_of!("monitoring", "objects.yaml"),
        files: &[
            ("prometheus.yaml", file_of!("monitoring", "prometheus.yaml")),
            ("alerts.yaml", file_of!("monitoring", "alerts.yaml")),
        ],
        next: "see metrics and alerts at http://localhost:9090/ while this runs:\n\
               \x20 {kubectl} -n kube-system port-forward service/trireme-monitoring 9090",
    },
    Addon {
        name: "logging",
        description: "syslog-ng keeps the logs of all pods for a week, also of deleted ones",
        objects: file_of!("logging", "objects.yaml"),
        files: &[
            ("collector.conf", file_of!("logging", "collector.conf")),
            ("store.conf", file_of!("logging", "store.conf")),
            ("show", file_of!("logging", "show")),
            ("expire", file_of!("logging", "expire")),
        ],
        next: "print the log of a pod, or list the pods of a namespace that have one:\n\
               \x20 {kubectl} -n kube-system exec deploy/trireme-logging -- /config/show NAMESPACE [POD]",
    },
    Addon {
        name: "coredns",
        description: "CoreDNS answers the cluster's DNS address from pods, as in kubeadm's clusters",
        objects: file_of!("coredns", "objects.yaml"),
        files: &[("Corefile", file_of!("coredns", "Corefile"))],
        next: "add your own settings:\n\
               \x20 {kubectl} -n kube-system create configmap coredns-custom --from-file NAME.override",
    },
];

pub struct BuiltIn {
    pub name: &'static str,
    pub switch: Switch,
    pub description: &'static str,
}

#[derive(Clone, Copy)]
pub enum Switch {
    Of(Part),
    AlwaysOn,
    /// Scripts for minikube enable it, so the name is accepted.
    NotIncluded,
}

const fn built_in(name: &'static str, switch: Switch, description: &'static str) -> BuiltIn {
    BuiltIn {
        name,
        switch,
        description,
    }
}

pub const BUILT_IN: &[BuiltIn] = &[
    built_in(
        "load-balancer",
        Switch::Of(Part::LoadBalancer),
        "Services of type LoadBalancer get the addresses of the nodes",
    ),
    built_in(
        "network-policy",
        Switch::Of(Part::NetworkPolicy),
        "every node enforces NetworkPolicies",
    ),
    built_in(
        "service-proxy",
        Switch::Of(Part::ServiceProxy),
        "every node forwards Services",
    ),
    built_in(
        "service-failover",
        Switch::Of(Part::ServiceFailover),
        "Services avoid the endpoints of a node that doesn't answer probes",
    ),
    built_in(
        "dns",
        Switch::Of(Part::Dns),
        "every node answers the cluster's DNS address",
    ),
    built_in(
        "default-storage-class",
        Switch::Of(Part::DefaultStorageClass),
        "the StorageClass `standard`",
    ),
    built_in(
        "metrics",
        Switch::Of(Part::Metrics),
        "the API servers serve metrics.k8s.io, for `kubectl top`",
    ),
    built_in(
        "metrics-server",
        Switch::Of(Part::Metrics),
        "another name for `metrics`",
    ),
    built_in(
        "storage-provisioner",
        Switch::AlwaysOn,
        "volumes that are directories on the nodes",
    ),
    built_in(
        "dashboard",
        Switch::AlwaysOn,
        "`trireme dashboard` opens the web console",
    ),
    built_in(
        "metallb",
        Switch::NotIncluded,
        "for address pools, disable `load-balancer` and install MetalLB yourself",
    ),
];

/// What a user has named, each once.
pub struct Wanted {
    pub(super) addons: Vec<&'static Addon>,
    pub(super) built_in: Vec<&'static BuiltIn>,
    /// The parts behind those of `built_in` that have a switch.
    pub parts: Vec<Part>,
}

impl Wanted {
    /// # Errors
    /// When a name is unknown.
    pub fn by_names(names: &[String]) -> anyhow::Result<Self> {
        let is_known = |name: &str| {
            ADDONS.iter().any(|addon| addon.name == name)
                || BUILT_IN.iter().any(|feature| feature.name == name)
        };
        if let Some(name) = names.iter().find(|name| !is_known(name)) {
            bail!("no addon `{name}`; `trireme addons list` lists them");
        }
        let is_named = |known: &str| names.iter().any(|name| name == known);
        let built_in: Vec<_> = BUILT_IN.iter().filter(|feature| is_named(feature.name)).collect();
        let parts = built_in.iter().filter_map(|feature| match feature.switch {
            Switch::Of(part) => Some(part),
            Switch::AlwaysOn | Switch::NotIncluded => None,
        });
        Ok(Self {
            addons: ADDONS.iter().filter(|addon| is_named(addon.name)).collect(),
            parts: parts.collect(),
            built_in,
        })
    }
}
