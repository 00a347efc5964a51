//! The add-ons, and the features that other local clusters have as add-ons but Trireme has built in.

use anyhow::bail;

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
        include_str!(concat!("../../../addons/", $addon, "/", $name))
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
            ("alerts.yaml", include_str!("../../../monitoring/alerts.yaml")),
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
];

pub struct BuiltIn {
    pub name: &'static str,
    pub description: &'static str,
}

const fn built_in(name: &'static str, description: &'static str) -> BuiltIn {
    BuiltIn { name, description }
}

pub const BUILT_IN: &[BuiltIn] = &[
    built_in("dns", "every node answers the cluster's DNS address"),
    built_in(
        "storage-provisioner",
        "StorageClass `standard`: directories on the nodes",
    ),
    built_in("network-policy", "every node enforces NetworkPolicies"),
    built_in("metrics-server", "`kubectl top` and autoscaling work"),
    built_in("dashboard", "`trireme dashboard` opens the web console"),
    built_in(
        "metallb",
        "Services of type LoadBalancer get the addresses of the nodes",
    ),
];

/// What a user has named, each once.
pub struct Wanted {
    pub(super) addons: Vec<&'static Addon>,
    pub(super) built_in: Vec<&'static BuiltIn>,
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
        Ok(Self {
            addons: ADDONS.iter().filter(|addon| is_named(addon.name)).collect(),
            built_in: BUILT_IN.iter().filter(|feature| is_named(feature.name)).collect(),
        })
    }
}
