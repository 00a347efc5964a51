//! Parses peer URLs as etcd does (etcd `client/pkg/types/urls.go`, `NewURLs`).

use kvstore_core::Rejection;

/// Parses and sorts the URLs. Rejects an empty list and URLs other than `http://host:port`,
/// `https://host:port` and those of a socket (`unix://` or `unixs://` and a path).
pub fn parse_peer_urls(urls: &[String]) -> Result<Vec<String>, Rejection> {
    if urls.is_empty() {
        return Err(Rejection::MemberUrlsInvalid);
    }
    let mut parsed = urls
        .iter()
        .map(|url| parse(url.trim()).ok_or(Rejection::MemberUrlsInvalid))
        .collect::<Result<Vec<String>, Rejection>>()?;
    parsed.sort_unstable();
    Ok(parsed)
}

fn parse(url: &str) -> Option<String> {
    let (scheme, address) = url.split_once("://")?;
    let scheme = scheme.to_ascii_lowercase();
    if matches!(scheme.as_str(), "unix" | "unixs") {
        return (!address.is_empty()).then(|| format!("{scheme}://{address}"));
    }
    if scheme != "http" && scheme != "https" {
        return None;
    }
    // There must be no path, query or user, and the host needs a port.
    if address.contains(['/', '?', '#', '@', ' ']) {
        return None;
    }
    let (host, port) = address.rsplit_once(':')?;
    let bracketed = host.starts_with('[') && host.ends_with(']');
    let plain = !host.contains([':', '[', ']']);
    (!host.is_empty() && (bracketed || plain) && port.parse::<u16>().is_ok())
        .then(|| format!("{scheme}://{address}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(urls: &[&str]) -> Vec<String> {
        urls.iter().map(|url| (*url).to_owned()).collect()
    }

    #[test]
    fn urls_with_host_and_port_are_sorted() {
        let urls = strings(&["https://b:2380", " http://a:2380", "http://[::1]:7"]);
        let sorted = strings(&["http://[::1]:7", "http://a:2380", "https://b:2380"]);
        assert_eq!(parse_peer_urls(&urls), Ok(sorted));
    }

    #[test]
    fn sockets_are_peer_urls_too() {
        let urls = strings(&["unixs:///run/b", "unix://etcd.unix:1"]);
        let sorted = strings(&["unix://etcd.unix:1", "unixs:///run/b"]);
        assert_eq!(parse_peer_urls(&urls), Ok(sorted));
    }

    #[test]
    fn what_is_not_a_peer_url_is_refused() {
        for url in [
            "",
            "a:2380",
            "tcp://a:2380",
            "http://a",
            "http://a:port",
            "http://:2380",
            "http://a:2380/path",
            "http://::1:2380",
            "unix://",
        ] {
            assert_eq!(
                parse_peer_urls(&strings(&["http://ok:1", url])),
                Err(Rejection::MemberUrlsInvalid),
                "{url}"
            );
        }
        assert_eq!(parse_peer_urls(&[]), Err(Rejection::MemberUrlsInvalid));
    }
}
