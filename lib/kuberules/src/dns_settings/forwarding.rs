//! Selects the name servers for names outside of the cluster: those in the ConfigMap `kube-system/kube-dns`,
//! in the format of kube-dns and GKE (`stubDomains`, `upstreamNameservers`), or else the node's own.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

const DNS_PORT: u16 = 53;
pub(super) const STUB_DOMAINS: &str = "stubDomains";
pub(super) const UPSTREAM_NAMESERVERS: &str = "upstreamNameservers";

/// Resolvers by stub domain. A key holds the domain's labels in reverse order.
type Stubs = BTreeMap<Vec<String>, Vec<SocketAddr>>;

/// Resolvers by domain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forwarding {
    stubs: Stubs,
    /// The resolvers for all other domains. If it is empty, the node's own are used.
    upstreams: Vec<SocketAddr>,
}

/// Why the `kube-dns` ConfigMap is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForwardingError {
    #[error("{field}: not a JSON object such as {{\"example.com\": [\"192.0.2.53\"]}}")]
    NotDomains { field: &'static str },
    #[error("{field}: not a JSON list such as [\"192.0.2.53\"]")]
    NotServers { field: &'static str },
    #[error("{field}: {text:?} is neither an IP address nor one with a port")]
    NotAnAddress { field: &'static str, text: String },
}

impl Forwarding {
    /// Applies the ConfigMap's data, and returns its mistakes.
    /// An invalid key keeps its previous value, so that names still resolve.
    #[must_use]
    pub fn update(&mut self, data: &BTreeMap<String, String>) -> Vec<ForwardingError> {
        let text = |field: &str| {
            data.get(field)
                .map(String::as_str)
                .filter(|text| !text.trim().is_empty())
        };
        let mut mistakes = Vec::new();
        match stubs(text(STUB_DOMAINS).unwrap_or("{}")) {
            Ok(valid) => self.stubs = valid,
            Err(mistake) => mistakes.push(mistake),
        }
        match upstreams(text(UPSTREAM_NAMESERVERS).unwrap_or("[]")) {
            Ok(valid) => self.upstreams = valid,
            Err(mistake) => mistakes.push(mistake),
        }
        mistakes
    }

    /// Returns the resolvers of the longest matching stub domain, or else the upstream ones.
    /// An empty result means the node's own. `name` holds the labels from left to right.
    pub fn resolvers(&self, name: &[String]) -> &[SocketAddr] {
        let name: Vec<&String> = name.iter().rev().collect();
        let covers = |domain: &[String]| {
            domain.len() <= name.len() && domain.iter().zip(&name).all(|(stub, label)| stub == *label)
        };
        let matching = self.stubs.iter().filter(|(domain, _)| covers(domain));
        let longest = matching.max_by_key(|(domain, _)| domain.len());
        longest.map_or(&self.upstreams, |(_, servers)| servers)
    }
}

fn stubs(text: &str) -> Result<Stubs, ForwardingError> {
    let field = STUB_DOMAINS;
    let domains: BTreeMap<String, Vec<String>> =
        serde_json::from_str(text).map_err(|_| ForwardingError::NotDomains { field })?;
    let mut stubs = Stubs::new();
    for (domain, servers) in domains {
        let labels = domain.trim_matches('.').to_ascii_lowercase();
        let labels = labels.rsplit('.').map(str::to_owned).collect();
        stubs.insert(labels, addresses(field, &servers)?);
    }
    Ok(stubs)
}

fn upstreams(text: &str) -> Result<Vec<SocketAddr>, ForwardingError> {
    let field = UPSTREAM_NAMESERVERS;
    let servers: Vec<String> =
        serde_json::from_str(text).map_err(|_| ForwardingError::NotServers { field })?;
    addresses(field, &servers)
}

fn addresses(field: &'static str, texts: &[String]) -> Result<Vec<SocketAddr>, ForwardingError> {
    let parse = |text: &String| {
        let bare = text.trim().parse::<IpAddr>();
        let address = bare.map(|ip| SocketAddr::new(ip, DNS_PORT));
        address
            .or_else(|_| text.trim().parse())
            .map_err(|_| ForwardingError::NotAnAddress {
                field,
                text: text.clone(),
            })
    };
    texts.iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::Forwarding;
    use std::collections::BTreeMap;

    fn update(forwarding: &mut Forwarding, stubs: &str, upstreams: &str) -> Option<String> {
        let data = BTreeMap::from([
            ("stubDomains".to_owned(), stubs.to_owned()),
            ("upstreamNameservers".to_owned(), upstreams.to_owned()),
        ]);
        forwarding.update(&data).first().map(ToString::to_string)
    }

    fn parse(stubs: &str, upstreams: &str) -> Result<Forwarding, String> {
        let mut forwarding = Forwarding::default();
        update(&mut forwarding, stubs, upstreams).map_or(Ok(forwarding), Err)
    }

    fn resolvers_for(forwarding: &Forwarding, name: &str) -> Vec<String> {
        let labels: Vec<String> = name.split('.').map(str::to_owned).collect();
        let resolvers = forwarding.resolvers(&labels);
        resolvers.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_longest_matching_domain_selects_the_name_server() {
        let stubs = r#"{"acme.local": ["10.1.0.1"], "Lab.Acme.local.": ["10.2.0.1:5353", "fd00::1"]}"#;
        let forwarding = parse(stubs, r#"["192.0.2.53"]"#).expect("good");
        assert_eq!(resolvers_for(&forwarding, "www.acme.local"), ["10.1.0.1:53"]);
        assert_eq!(
            resolvers_for(&forwarding, "a.lab.acme.local"),
            ["10.2.0.1:5353", "[fd00::1]:53"]
        );
        assert_eq!(resolvers_for(&forwarding, "notacme.local"), ["192.0.2.53:53"]);
        let none = parse("", "").expect("good");
        assert!(resolvers_for(&none, "example.com").is_empty(), "the node's own");
    }

    #[test]
    fn an_invalid_key_keeps_its_servers_while_the_other_changes() {
        let mut forwarding = parse(r#"{"acme.local": ["10.1.0.1"]}"#, "").expect("good");
        assert!(update(&mut forwarding, "{", r#"["192.0.2.53"]"#).is_some());
        assert_eq!(resolvers_for(&forwarding, "acme.local"), ["10.1.0.1:53"]);
        assert_eq!(resolvers_for(&forwarding, "example.com"), ["192.0.2.53:53"]);
    }

    #[test]
    fn mistakes_are_named() {
        for (stubs, upstreams, said) in [
            ("acme.local=10.1.0.1", "", "stubDomains: not a JSON object"),
            (r#"{"acme.local": ["dns.acme"]}"#, "", "\"dns.acme\" is neither"),
            (
                "",
                r#"{"a": "192.0.2.53"}"#,
                "upstreamNameservers: not a JSON list",
            ),
        ] {
            let error = parse(stubs, upstreams).expect_err("invalid");
            assert!(error.contains(said), "{error}");
        }
    }
}
