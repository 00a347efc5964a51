//! Names inside a pod: its host name, `/etc/hosts`, `/etc/resolv.conf`.
//!
//! Follows kubelet `pkg/kubelet/network/dns/dns.go` and `kubelet_pods.go` (`GeneratePodHostNameAndDomain`).

use crate::pod_model::PodModel;
use kuberules::names::{LABEL_MAX, SUBDOMAIN_MAX};
use std::collections::BTreeSet;

const MAX_SERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_LINE: usize = 2048;

/// The DNS settings of the cluster and of the node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DnsSettings {
    /// The addresses of the cluster's DNS service.
    pub cluster_servers: Vec<String>,
    /// The cluster domain, such as `cluster.local`.
    pub cluster_domain: String,
    /// The node's resolv.conf.
    pub node: ResolvConf,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolvConf {
    pub servers: Vec<String>,
    pub searches: Vec<String>,
    pub options: Vec<String>,
}

impl ResolvConf {
    /// Whether all name servers are on the machine's loopback, as with systemd-resolved and dnsmasq.
    /// Pods can't reach them.
    pub fn is_stub(&self) -> bool {
        let is_local = |server: &String| {
            let address = server.parse::<std::net::IpAddr>();
            address.is_ok_and(|address| address.is_loopback())
        };
        !self.servers.is_empty() && self.servers.iter().all(is_local)
    }

    pub fn parse(text: &str) -> Self {
        let mut conf = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => conf.servers.extend(words.next().map(str::to_owned)),
                // systemd-resolved writes `search .`, with which musl 1.2.3 resolves nothing.
                Some("search") => {
                    let domains = words.filter(|domain| *domain != ".");
                    conf.searches = domains
                        .map(|domain| domain.strip_suffix('.').unwrap_or(domain).to_owned())
                        .collect();
                }
                Some("options") => words.for_each(|option| conf.set_option(option.to_owned())),
                _ => {}
            }
        }
        conf
    }

    /// Replaces the option of the same name, or else adds it.
    fn set_option(&mut self, option: String) {
        let name = option.split(':').next();
        match self.options.iter_mut().find(|old| old.split(':').next() == name) {
            Some(old) => *old = option,
            None => self.options.push(option),
        }
    }

    /// Truncates servers and search domains to the limits of resolvers.
    /// Returns a warning for each list that was cut.
    fn fit_limits(&mut self) -> Vec<String> {
        let servers = self.servers.len();
        let searches = self.searches.len();
        self.servers.truncate(MAX_SERVERS);
        self.searches.truncate(MAX_SEARCHES);
        self.searches.retain(|domain| domain.len() <= SUBDOMAIN_MAX);
        while self.searches.join(" ").len() > MAX_SEARCH_LINE {
            self.searches.pop();
        }
        let mut warnings = Vec::new();
        for (title, items, line, left, before) in [
            ("Nameserver", "nameservers", "nameserver", &self.servers, servers),
            ("Search Line", "search paths", "search", &self.searches, searches),
        ] {
            if left.len() < before {
                let left = left.join(" ");
                warnings.push(format!(
"{title} limits were exceeded, some {items} have been omitted, the applied {line} line is: {left}"
));
            }
        }
        warnings
    }
}

/// The contents of the pod's resolv.conf according to `dnsPolicy` and `dnsConfig`.
pub fn resolv_conf(model: &PodModel, settings: &DnsSettings) -> ResolvConf {
    let mut conf = wanted(model, settings);
    conf.fit_limits();
    conf
}

/// Says what [`resolv_conf`] has to leave out.
pub fn dns_warnings(model: &PodModel, settings: &DnsSettings) -> Vec<String> {
    wanted(model, settings).fit_limits()
}

fn wanted(model: &PodModel, settings: &DnsSettings) -> ResolvConf {
    let spec = model.pod.spec.as_ref();
    let policy = spec
        .and_then(|s| s.dns_policy.as_deref())
        .unwrap_or("ClusterFirst");
    let cluster = match policy {
        "ClusterFirstWithHostNet" => true,
        "ClusterFirst" => !model.host_network(),
        _ => false,
    };
    let mut conf = if policy == "None" {
        ResolvConf::default()
    } else if cluster && !settings.cluster_servers.is_empty() {
        let domain = &settings.cluster_domain;
        let mut searches = vec![
            format!("{}.svc.{domain}", model.namespace),
            format!("svc.{domain}"),
            domain.clone(),
        ];
        searches.extend(settings.node.searches.iter().cloned());
        ResolvConf {
            servers: settings.cluster_servers.clone(),
            searches,
            options: vec!["ndots:5".to_owned()],
        }
    } else {
        settings.node.clone()
    };
    if let Some(own) = spec.and_then(|s| s.dns_config.as_ref()) {
        conf.servers.extend(own.nameservers.iter().flatten().cloned());
        conf.searches.extend(own.searches.iter().flatten().cloned());
        for option in own.options.iter().flatten() {
            let name = option.name.clone().unwrap_or_default();
            conf.set_option(match option.value.as_ref().filter(|value| !value.is_empty()) {
                Some(value) => format!("{name}:{value}"),
                None => name,
            });
        }
    }
    for list in [&mut conf.servers, &mut conf.searches] {
        let mut seen = BTreeSet::new();
        list.retain(|item| seen.insert(item.clone()));
    }
    conf
}

/// Returns the pod's hostname and, if it has a subdomain, `SUBDOMAIN.NAMESPACE.svc`.
/// With `setHostnameAsFQDN`, the hostname is fully qualified.
pub fn hostname(model: &PodModel, node_name: &str, cluster_domain: &str) -> (String, Option<String>) {
    let spec = model.pod.spec.as_ref();
    if let Some(name) = spec.and_then(|s| s.hostname_override.clone()) {
        return (name, None);
    }
    if model.host_network() {
        return (node_name.to_owned(), None);
    }
    let mut name = spec
        .and_then(|s| s.hostname.clone())
        .filter(|n| !n.is_empty())
        .unwrap_or_else(|| model.name.clone());
    name.truncate(name.floor_char_boundary(LABEL_MAX));
    let name = name.trim_end_matches(['-', '.']).to_owned();
    let subdomain = spec
        .and_then(|s| s.subdomain.as_deref())
        .filter(|s| !s.is_empty());
    let domain = subdomain.map(|s| format!("{s}.{}.svc", model.namespace));
    if spec.and_then(|s| s.set_hostname_as_fqdn) == Some(true)
        && let Some(domain) = &domain
    {
        return (format!("{name}.{domain}.{cluster_domain}"), Some(domain.clone()));
    }
    (name, domain)
}

/// The contents of the pod's `/etc/hosts`. A host-network pod gets the entries of the node's hosts file.
pub fn hosts_file(
    model: &PodModel,
    pod_ips: &[String],
    node_name: &str,
    cluster_domain: &str,
    node_hosts: &str,
) -> String {
    if model.host_network() {
        let mut text = format!("# Kubernetes-managed hosts file (host network).\n{node_hosts}");
        if !text.ends_with('\n') {
            text.push('\n');
        }
        add_aliases(&mut text, model);
        return text;
    }
    let mut text = String::from(
        "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
         fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n",
    );
    let (name, domain) = hostname(model, node_name, cluster_domain);
    for ip in pod_ips {
        match &domain {
            Some(domain) => {
                let short = name.split('.').next().unwrap_or(&name);
                text.push_str(&format!("{ip}\t{short}.{domain}.{cluster_domain}\t{short}\n"));
            }
            None => text.push_str(&format!("{ip}\t{name}\n")),
        }
    }
    add_aliases(&mut text, model);
    text
}

fn add_aliases(text: &mut String, model: &PodModel) {
    let aliases: Vec<_> = model
        .pod
        .spec
        .iter()
        .flat_map(|s| s.host_aliases.iter().flatten())
        .collect();
    if !aliases.is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
    }
    for alias in aliases {
        let names: Vec<&str> = alias.hostnames.iter().flatten().map(String::as_str).collect();
        text.push_str(&format!("{}\t{}\n", alias.ip, names.join("\t")));
    }
}

#[cfg(test)]
mod tests {
    use super::{DnsSettings, ResolvConf, hosts_file, resolv_conf};
    use crate::pod_model::PodModel;
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn a_stub_on_the_loopback_is_told_from_real_servers() {
        assert!(ResolvConf::parse("nameserver 127.0.0.53\noptions edns0").is_stub());
        assert!(!ResolvConf::parse("nameserver 127.0.0.1\nnameserver 10.0.0.2").is_stub());
        assert!(!ResolvConf::parse("").is_stub());
    }

    #[test]
    fn the_root_is_no_search_domain_and_options_add_up() {
        assert!(ResolvConf::parse("search .").searches.is_empty());
        let conf =
            ResolvConf::parse("search a\nsearch b. . c\noptions ndots:1 edns0\n# options x\noptions ndots:2");
        assert_eq!(conf.searches, ["b", "c"]);
        assert_eq!(conf.options, ["ndots:2", "edns0"]);
    }

    #[test]
    fn a_pod_gets_no_more_than_resolvers_take() {
        let conf = |policy: &str, node: &str| {
            let pod =
                json!({"metadata": {"namespace": "ns"}, "spec": {"dnsPolicy": policy, "containers": []}});
            let settings = DnsSettings {
                cluster_servers: vec!["10.96.0.10".to_owned()],
                cluster_domain: "cluster.local".to_owned(),
                node: ResolvConf::parse(node),
            };
            let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
            resolv_conf(&model, &settings)
        };
        let servers: String = (1..=4).map(|n| format!("nameserver 192.0.2.{n}\n")).collect();
        assert_eq!(conf("Default", &servers).servers.len(), 3);
        let searches = conf(
            "ClusterFirst",
            &format!("search cluster.local. {} a", "x".repeat(254)),
        )
        .searches;
        assert_eq!(
            searches,
            ["ns.svc.cluster.local", "svc.cluster.local", "cluster.local", "a"]
        );
        let many = |length: usize| {
            (10..50)
                .map(|n| format!(" {n}{}", "x".repeat(length - 2)))
                .collect::<String>()
        };
        assert_eq!(conf("Default", &format!("search{}", many(5))).searches.len(), 32);
        assert_eq!(
            conf("Default", &format!("search{}", many(200))).searches.len(),
            10
        );
    }

    #[test]
    fn pods_with_the_nodes_network_see_its_hosts_and_their_own_aliases() {
        let pod = json!({"spec": {"hostNetwork": true, "containers": [],
            "hostAliases": [{"ip": "10.1.1.1", "hostnames": ["db"]}]}});
        let model = PodModel::new(Arc::new(serde_json::from_value(pod).expect("a pod")));
        let text = hosts_file(
            &model,
            &[],
            "n1",
            "cluster.local",
            "127.0.0.1\tlocalhost\n10.9.9.9\tnas",
        );
        assert!(
            text.contains("10.9.9.9\tnas\n") && text.contains("10.1.1.1\tdb"),
            "{text}"
        );
        // The conformance suite distinguishes the two kinds of files by this line.
        assert!(!text.contains("# Kubernetes-managed hosts file."), "{text}");
    }
}
