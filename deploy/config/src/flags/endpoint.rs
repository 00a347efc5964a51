//! The values of `--endpoint`.

use std::net::IpAddr;

/// Default port of the API server.
pub const API_PORT: u16 = 6443;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a name or an IP address; the port is always {API_PORT}")]
pub struct InvalidEndpoint;

/// Returns the name or the address in `HOST`, or in kubeadm's form `HOST:6443`.
pub fn endpoint_host(text: &str) -> Result<String, InvalidEndpoint> {
    if text.parse::<IpAddr>().is_ok() {
        return Ok(text.to_owned());
    }
    let host = text.strip_suffix(&format!(":{API_PORT}")).unwrap_or(text);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if host.parse::<IpAddr>().is_err() && host.contains([':', '/']) {
        return Err(InvalidEndpoint);
    }
    Ok(host.to_owned())
}

/// Like [`endpoint_host`], but keeps any other value, because a saved configuration may have one.
pub fn saved_endpoint(text: &str) -> Result<String, !> {
    endpoint_host(text).or_else(|_| Ok(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::endpoint_host;

    #[test]
    fn the_port_of_the_api_may_be_given_and_no_other() {
        for (text, host) in [
            ("a.example:6443", "a.example"),
            ("[fd00::1]:6443", "fd00::1"),
            ("fd00::6443", "fd00::6443"),
        ] {
            assert_eq!(endpoint_host(text).as_deref(), Ok(host));
        }
        assert!(endpoint_host("a.example:443").is_err() && endpoint_host("https://a.example").is_err());
    }
}
