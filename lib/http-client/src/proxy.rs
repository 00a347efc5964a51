//! Reaches HTTPS servers through the proxy in `HTTPS_PROXY`, by the rules of Go's `x/net/http/httpproxy`.

use crate::{HttpError, Url, send, value};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{Request, StatusCode};
use http_body_util::Full;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use std::io;
use std::net::IpAddr;
use support::{BoxedIo, Network};
use trireme_tls::{ClientTls, Trust};

/// Connects to the HTTPS server at `host:port`, through the proxy unless it is exempt. The caller adds TLS.
pub async fn dial_https(net: &dyn Network, address: &str) -> io::Result<BoxedIo> {
    let proxy = variable(net, ["HTTPS_PROXY", "https_proxy"]);
    if proxy.is_empty() || is_exempt(address, &variable(net, ["NO_PROXY", "no_proxy"])) {
        return net.connect(address).await;
    }
    let proxied = Box::pin(through(net, &proxy, address)).await;
    proxied.map_err(|error| io::Error::new(error.kind(), format!("proxyconnect: {error}")))
}

/// Returns the value of `NO_PROXY` with which a Go program connects directly to the HTTPS server at
/// `host:port`. `None` if it does so already.
pub fn exemption(net: &dyn Network, address: &str) -> Option<String> {
    let no_proxy = variable(net, ["NO_PROXY", "no_proxy"]);
    let is_proxied =
        !variable(net, ["HTTPS_PROXY", "https_proxy"]).is_empty() && !is_exempt(address, &no_proxy);
    let list = format!("{no_proxy},{}", host_and_port(address).0);
    is_proxied.then(|| list.trim_start_matches(',').to_owned())
}

fn variable(net: &dyn Network, names: [&str; 2]) -> String {
    let mut values = names.into_iter().filter_map(|name| net.proxy_variable(name));
    values.find(|value| !value.is_empty()).unwrap_or_default()
}

async fn through(net: &dyn Network, proxy: &str, address: &str) -> io::Result<BoxedIo> {
    let (url, authorization) = parse(proxy).map_err(io::Error::other)?;
    let mut stream = net.connect(&url.address()).await?;
    if url.is_https {
        let ca_pem = Trust::System
            .read()
            .map_err(io::Error::other)?
            .unwrap_or_default();
        let tls = ClientTls::with_alpn(&ca_pem, None, &[b"http/1.1"]).map_err(io::Error::other)?;
        stream = tls.connect(&url.address(), stream).await?;
    }
    tunnel(stream, address, authorization)
        .await
        .map_err(io::Error::other)
}

/// Returns a proxy's URL and its `Proxy-Authorization`. An error doesn't contain the password.
fn parse(proxy: &str) -> Result<(Url, Option<String>), HttpError> {
    let (scheme, rest) = proxy.split_once("://").unwrap_or(("http", proxy));
    let (user, host) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (name, password) = user.split_once(':').unwrap_or((user, ""));
    let credentials = Vec::from_iter(percent_decode_str(&format!("{name}:{password}")));
    let authorization = (!user.is_empty()).then(|| format!("Basic {}", STANDARD.encode(credentials)));
    Ok((Url::parse(&format!("{scheme}://{host}"))?, authorization))
}

async fn tunnel(stream: BoxedIo, address: &str, authorization: Option<String>) -> Result<BoxedIo, HttpError> {
    let mut request = Request::connect(address)
        .header(HOST, address)
        .body(Full::default())?;
    if let Some(text) = authorization {
        request
            .headers_mut()
            .insert(PROXY_AUTHORIZATION, value(&PROXY_AUTHORIZATION, &text)?);
    }
    let response = send(stream, request).await?;
    if response.status() != StatusCode::OK {
        return Err(HttpError::Status(response.status()));
    }
    response.upgraded().await
}

fn is_exempt(address: &str, no_proxy: &str) -> bool {
    let address = address.to_ascii_lowercase();
    let no_proxy = no_proxy.to_ascii_lowercase();
    let (host, port) = host_and_port(&address);
    let ip = host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
    let covers = |entry: &str| {
        if let Some(range) = cidr(entry) {
            return ip.is_some_and(|ip| range.contains(&ip));
        }
        let (name, only_port) = host_and_port(entry);
        let is_below = |domain: &str| host.ends_with(&format!(".{domain}"));
        let has_host = match (ip, name.strip_prefix("*.").or(name.strip_prefix('.'))) {
            (Some(_), _) => name.parse::<IpAddr>().ok() == ip,
            (None, Some(domain)) => is_below(domain),
            (None, None) => !name.is_empty() && (host == name || is_below(name)),
        };
        entry == "*" || (has_host && (only_port.is_empty() || only_port == port))
    };
    host == "localhost"
        || ip.is_some_and(|ip| ip.is_loopback())
        || no_proxy.split(',').map(str::trim).any(covers)
}

/// Parses a CIDR, whose numbers may have leading zeros.
fn cidr(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/')?;
    let plain = |part: &str| {
        part.parse()
            .map_or_else(|_| part.to_owned(), |number: u8| number.to_string())
    };
    let address = Vec::from_iter(address.split('.').map(plain)).join(".");
    IpNet::new(address.parse().ok()?, length.parse().ok()?).ok()
}

fn host_and_port(text: &str) -> (&str, &str) {
    match text.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => {
            (host.trim_matches(['[', ']']), port)
        }
        _ => (text, ""),
    }
}

#[cfg(test)]
mod tests {
    use super::{BoxedIo, HttpError, Network, dial_https, io, is_exempt, parse, tunnel};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    /// A network whose proxy is down.
    struct ProxyIsDown;

    #[async_trait::async_trait]
    impl Network for ProxyIsDown {
        async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
            if address.starts_with("proxy") {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            Ok(Box::new(duplex(1).0))
        }

        async fn listen(&self, _address: &str) -> io::Result<Box<dyn support::Listener>> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn proxy_variable(&self, name: &str) -> Option<String> {
            match name {
                "HTTPS_PROXY" => Some("proxy:3128".to_owned()),
                "no_proxy" => Some(".b.test".to_owned()),
                _ => None,
            }
        }
    }

    #[tokio::test]
    async fn only_an_exempt_address_gets_past_the_proxy() {
        for (address, connects) in [("a.test:1", false), ("a.b.test:1", true), ("localhost:1", true)] {
            assert_eq!(dial_https(&ProxyIsDown, address).await.is_ok(), connects);
        }
    }

    #[test]
    fn an_exempt_range_may_have_leading_zeros() {
        assert!(is_exempt("10.8.0.1:443", "010.008.0.0/16"));
        assert!(!is_exempt("8.8.0.1:443", "010.008.0.0/16"));
    }

    #[test]
    fn an_exemption_keeps_the_earlier_ones() {
        let of = |address| super::exemption(&ProxyIsDown, address);
        assert_eq!(of("10.200.0.1:6443").as_deref(), Some(".b.test,10.200.0.1"));
        assert_eq!(of("127.0.0.1:6443").or(of("a.b.test:6443")), None);
    }

    #[test]
    fn no_proxy_has_domains_ports_and_ranges() {
        let list = "A.test, .b.test,*.c.test,,d.test:8443,10.0.0.0/8,fd00::1,[fd00::2]:1";
        let direct = "localhost:1 [::1]:1 a.test:1 x.a.TEST:1 x.b.test:1 x.c.test:1 d.test:8443 10.1.1.1:1 [fd00::1]:2 [fd00::2]:1";
        for address in direct.split(' ') {
            assert!(is_exempt(address, list), "{address}");
        }
        for address in "xa.test:1 b.test:1 c.test:1 d.test:443 e.test.:1 192.0.2.1:1 [fd00::2]:2".split(' ') {
            assert!(!is_exempt(address, list) && is_exempt(address, "*"), "{address}");
        }
    }

    #[tokio::test]
    async fn a_tunnel_is_opened_with_the_password_in_the_url() {
        assert!(
            !parse("ftp://u:hush@proxy")
                .unwrap_err()
                .to_string()
                .contains("hush")
        );
        let (url, authorization) = parse("u:p%40@proxy:3128").unwrap();
        assert_eq!(url.to_string(), "http://proxy:3128/");
        let (client, mut proxy) = duplex(1024);
        proxy.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let mut stream = tunnel(Box::new(client), "a.test:443", authorization)
            .await
            .unwrap();
        stream.write_all(b"hello").await.unwrap();
        drop(stream);
        let mut sent = String::new();
        proxy.read_to_string(&mut sent).await.unwrap();
        assert_eq!(
            sent,
            "CONNECT a.test:443 HTTP/1.1\r\nHost: a.test:443\r\nProxy-Authorization: Basic dTpwQA==\r\n\r\nhello"
        );

        let (client, mut proxy) = duplex(1024);
        proxy.write_all(b"HTTP/1.1 407 No\r\n\r\n").await.unwrap();
        let refused = tunnel(Box::new(client), "a.test:443", None).await;
        assert!(matches!(refused, Err(HttpError::Status(_))));
    }
}
