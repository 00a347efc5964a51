//! The host ports of a sandbox, as the runtime has recorded them in libcni's result cache.

use serde::Deserialize;
use serde_json::{Value, json};

/// What the CNI plugin `portmap` needs to write or delete the rules of one sandbox.
#[derive(Debug, Clone, PartialEq)]
pub struct PortMappings {
    pub sandbox_id: String,
    /// The path of the sandbox's network namespace.
    pub namespace: String,
    /// The plugin's standard input.
    pub request: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CacheEntry {
    container_id: String,
    network_name: String,
    capability_args: Capabilities,
    result: Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Capabilities {
    port_mappings: Vec<Value>,
}

impl PortMappings {
    /// Reads a file of the result cache. Returns `None` unless the sandbox has host ports.
    pub fn from_cni_cache(file: &[u8]) -> Option<Self> {
        let entry: CacheEntry = serde_json::from_slice(file).ok()?;
        let mappings = Some(entry.capability_args.port_mappings).filter(|all| !all.is_empty())?;
        let mut interfaces = entry.result["interfaces"].as_array()?.iter();
        let namespace = interfaces.find_map(|interface| interface["sandbox"].as_str())?;
        let request = json!({
            "type": "portmap",
            "snat": true,
            "name": entry.network_name,
            "cniVersion": entry.result["cniVersion"],
            "runtimeConfig": {"portMappings": mappings},
            "prevResult": entry.result,
        });
        Some(Self {
            sandbox_id: entry.container_id,
            namespace: namespace.to_owned(),
            request: request.to_string(),
        })
    }

    /// Whether this sandbox's host port rule exists, along with the jumps that lead to it.
    /// `listing` is the output of `iptables -t nat -S`.
    pub fn is_in(&self, listing: &str) -> bool {
        let has_rule = |chain: &str, text: &str| {
            let mut rules = listing.lines().filter_map(|line| line.strip_prefix("-A "));
            rules.any(|rule| rule.starts_with(chain) && rule.contains(text))
        };
        has_rule("PREROUTING ", "-j CNI-HOSTPORT-DNAT")
            && has_rule("OUTPUT ", "-j CNI-HOSTPORT-DNAT")
            && has_rule("POSTROUTING ", "-j CNI-HOSTPORT-MASQ")
            && has_rule("CNI-HOSTPORT-DNAT ", &self.sandbox_id)
    }
}

#[cfg(test)]
mod tests {
    use super::PortMappings;
    use serde_json::{Value, json};

    fn cached(mappings: &Value) -> Option<PortMappings> {
        let entry = json!({
            "containerId": "0629b8", "networkName": "trireme-w1", "capabilityArgs": {"portMappings": mappings},
            "result": {"cniVersion": "0.4.0", "interfaces": [{"name": "cni0"}, {"name": "eth0", "sandbox": "/run/netns/a"}]},
        });
        PortMappings::from_cni_cache(entry.to_string().as_bytes())
    }

    #[test]
    fn only_sandboxes_with_host_ports_count() {
        assert_eq!((cached(&json!([])), cached(&Value::Null)), (None, None));
        let mappings = cached(&json!([{"HostPort": 8080, "ContainerPort": 80}])).expect("a host port");
        assert_eq!(mappings.namespace, "/run/netns/a");
        assert!(mappings.request.contains(r#""HostPort":8080"#));
    }

    #[test]
    fn rules_count_only_while_a_base_chain_leads_to_them() {
        let mappings = cached(&json!([{"HostPort": 8080}])).expect("a host port");
        let jump = "-A PREROUTING -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT\n\
                    -A OUTPUT -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT\n\
                    -A POSTROUTING -j CNI-HOSTPORT-MASQ\n";
        let rule = r#"-A CNI-HOSTPORT-DNAT -p tcp -m comment --comment "dnat name: \"trireme-w1\" id: \"0629b8\"" -j CNI-DN-1"#;
        assert!(mappings.is_in(&format!("{jump}{rule}")));
        assert!(!mappings.is_in(jump) && !mappings.is_in(rule));
    }
}
