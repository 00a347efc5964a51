//! Carries session affinity over a rewrite of the table.
//! Only the kernel knows which client has which endpoint.

use super::frame::TABLE;

/// A map from clients to their endpoints.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientMap {
    pub(super) ip: &'static str,
    pub(super) name: String,
}

impl ClientMap {
    /// Returns the `nft` command that lists the map.
    pub fn query(&self) -> String {
        format!("list map {} {TABLE} {}", self.ip, self.name)
    }

    /// Returns the statement that adds the clients of a listing again, each with its remaining time.
    /// Returns `None` if there are none.
    pub fn restoration(&self, listing: &str) -> Option<String> {
        let (_, rest) = listing.split_once("elements = {")?;
        let (elements, _) = rest.split_once('}')?;
        let elements = elements
            .split(',')
            .filter_map(remaining)
            .collect::<Vec<_>>()
            .join(", ");
        (!elements.is_empty())
            .then(|| format!("add element {} {TABLE} {} {{ {elements} }}\n", self.ip, self.name))
    }
}

/// Turns `KEY timeout T expires E : VALUE` into `KEY timeout E : VALUE`. The kernel rejects an `E` above `T`,
/// which it lists after a Service's timeout was raised. A client with less than a second is left out: a
/// timeout of zero never ends.
fn remaining(element: &str) -> Option<String> {
    let (key, rest) = element.trim().split_once(" expires ")?;
    // The timeout isn't listed if it is that of the map.
    let key = key.split_once(" timeout ").map_or(key, |(key, _)| key);
    let (time, value) = rest.split_once(" : ")?;
    let is_brief = time
        .trim_end_matches("ms")
        .bytes()
        .all(|byte| byte.is_ascii_digit());
    (!is_brief).then(|| format!("{key} timeout {time} : {value}"))
}

#[cfg(test)]
mod tests {
    use super::ClientMap;

    /// The format is that of nft 1.0.6.
    const LISTING: &str = "table ip trireme-proxy {
	map tcp_clients_port {
		typeof ip saddr . tcp dport : meta priority
		size 65535
		flags dynamic,timeout
		elements = { 10.0.0.1 . 30080 timeout 15s expires 9m58s384ms : 7000:1230,
			     10.0.0.2 . 30080 timeout 3h expires 4ms : 7000:1230,
			     10.0.0.3 . 30080 timeout 3h : 7000:1230, 10.0.0.4 . 30080 expires 2s : 7000:10 }
	}
}";

    #[test]
    fn clients_come_back_with_their_remaining_time() {
        let map = ClientMap {
            ip: "ip",
            name: "tcp_clients_port".to_owned(),
        };
        let expected = "add element ip trireme-proxy tcp_clients_port { 10.0.0.1 . 30080 timeout 9m58s384ms : 7000:1230, \
                        10.0.0.4 . 30080 timeout 2s : 7000:10 }\n";
        assert_eq!(map.restoration(LISTING).as_deref(), Some(expected));
        assert_eq!(map.restoration("table ip t {\nmap m {\nsize 65535\n}\n}"), None);
    }
}
