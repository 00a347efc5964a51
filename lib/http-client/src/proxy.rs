//! Reaches servers through the proxy in `HTTPS_PROXY` or `HTTP_PROXY`, by the rules of Go's
//! `x/net/http/httpproxy`. The server's scheme chooses the variable, and the proxy's scheme the protocol.

use crate::{HttpError, Url, send};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Request, StatusCode, Uri};
use http_body_util::Full;
use hyper_util::client::legacy::connect::proxy::SocksV5;
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use std::future::ready;
use std::io;
use std::net::IpAddr;
use support::{BoxedIo, Network};
use tower::{ServiceExt as _, service_fn};
use trireme_tls::{ClientTls, Trust};

const FOR_HTTPS: [&str; 2] = ["HTTPS_PROXY", "https_proxy"];
const FOR_HTTP: [&str; 2] = ["HTTP_PROXY", "http_proxy"];
const EXEMPTIONS: [&str; 2] = ["NO_PROXY", "no_proxy"];

/// Connects to the HTTPS server at `host:port`, through the proxy unless it is exempt. The caller adds TLS.
pub async fn dial_https(net: &dyn Network, address: &str) -> io::Result<BoxedIo> {
    let Some(proxy) = proxy_for(net, FOR_HTTPS, address) else {
        return net.connect(address).await;
    };
    let tunnelled = async {
        let proxy = Proxy::parse(&proxy).map_err(io::Error::other)?;
        let stream = proxy.connect(net, address).await?;
        if proxy.is_socks {
            return Ok(stream);
        }
        let opened = tunnel(stream, address, proxy.authorization()).await;
        opened.map_err(io::Error::other)
    };
    Box::pin(tunnelled).await.map_err(proxy_error)
}

/// Opens a connection for plain HTTP requests to the server at `host:port`, through the proxy unless it is
/// exempt. The requests must have the form that [`http_target`] returns.
pub async fn dial_http(net: &dyn Network, address: &str) -> io::Result<BoxedIo> {
    let Some(proxy) = proxy_for(net, FOR_HTTP, address) else {
        return net.connect(address).await;
    };
    let proxy = Proxy::parse(&proxy).map_err(|error| proxy_error(io::Error::other(error)))?;
    Box::pin(proxy.connect(net, address)).await.map_err(proxy_error)
}

/// Returns the target and the `Proxy-Authorization` of a request for `path` over [`dial_http`].
///
/// An HTTP proxy gets the request itself, with the whole URL. Most refuse a tunnel to a port without TLS.
pub fn http_target(net: &dyn Network, address: &str, path: &str) -> (String, Option<HeaderValue>) {
    // `dial_http` reports an invalid proxy.
    let proxy = proxy_for(net, FOR_HTTP, address).and_then(|proxy| Proxy::parse(&proxy).ok());
    match proxy.filter(|proxy| !proxy.is_socks) {
        Some(proxy) => (format!("http://{address}{path}"), proxy.authorization()),
        None => (path.to_owned(), None),
    }
}

/// Returns the value of `NO_PROXY` with which a Go program connects directly to the HTTPS server at
/// `host:port`. `None` if it does so already.
pub fn exemption(net: &dyn Network, address: &str) -> Option<String> {
    let no_proxy = variable(net, EXEMPTIONS);
    let is_proxied = proxy_for(net, FOR_HTTPS, address).is_some();
    let list = format!("{no_proxy},{}", host_and_port(address).0);
    is_proxied.then(|| list.trim_start_matches(',').to_owned())
}

fn variable(net: &dyn Network, names: [&str; 2]) -> String {
    let mut values = names.into_iter().filter_map(|name| net.proxy_variable(name));
    values.find(|value| !value.is_empty()).unwrap_or_default()
}

/// Returns the text of the proxy's URL, unless there is none or `address` is exempt.
fn proxy_for(net: &dyn Network, names: [&str; 2], address: &str) -> Option<String> {
    let proxy = variable(net, names);
    (!proxy.is_empty() && !is_exempt(address, &variable(net, EXEMPTIONS))).then_some(proxy)
}

/// Adds Go's prefix, which tells the user that the proxy has failed and not the server.
fn proxy_error(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("proxyconnect: {error}"))
}

struct Proxy {
    /// `host:port`.
    address: String,
    is_https: bool,
    is_socks: bool,
    /// The user's name and password, still with a URL's escapes.
    user: Option<(String, String)>,
}

impl Proxy {
    /// An error doesn't contain the password.
    fn parse(text: &str) -> Result<Self, HttpError> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let (user, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        // Go lets the proxy resolve names under both schemes.
        let is_socks = matches!(&*scheme.to_ascii_lowercase(), "socks5" | "socks5h");
        let url = Url::parse(&format!("{}://{host}", if is_socks { "http" } else { scheme }))?;
        Ok(Self {
            address: if is_socks {
                url.address_or(1080)
            } else {
                url.address()
            },
            is_https: url.is_https,
            is_socks,
            user: (!user.is_empty()).then(|| (name.to_owned(), password.to_owned())),
        })
    }

    /// Returns a connection to an HTTP proxy, or one that a SOCKS proxy has extended to `server`.
    async fn connect(&self, net: &dyn Network, server: &str) -> io::Result<BoxedIo> {
        let stream = net.connect(&self.address).await?;
        if self.is_socks {
            let server = Uri::try_from(server).map_err(io::Error::other)?;
            return self.socks_handshake(stream, server).await;
        }
        if !self.is_https {
            return Ok(stream);
        }
        let ca_pem = Trust::System
            .read()
            .map_err(io::Error::other)?
            .unwrap_or_default();
        let tls = ClientTls::with_alpn(&ca_pem, None, &[b"http/1.1"]).map_err(io::Error::other)?;
        tls.connect(&self.address, stream).await
    }

    /// This is no `async fn`, because the compiler can't prove that one with this connector is `Send`.
    fn socks_handshake(&self, stream: BoxedIo, server: Uri) -> BoxFuture<'static, io::Result<BoxedIo>> {
        // hyper-util wants to dial the proxy itself, so its connector hands out the open stream.
        let mut stream = Some(TokioIo::new(stream));
        let connector = service_fn(move |_: Uri| ready(stream.take().ok_or("the stream is in use")));
        let mut socks = SocksV5::new(Uri::default(), connector);
        if let Some((name, password)) = &self.user {
            let unescaped = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
            socks = socks.with_auth(unescaped(name), unescaped(password));
        }
        let handshake = socks.oneshot(server);
        Box::pin(handshake.map_ok(TokioIo::into_inner).map_err(io::Error::other))
    }

    /// The value of `Proxy-Authorization`.
    fn authorization(&self) -> Option<HeaderValue> {
        let (name, password) = self.user.as_ref()?;
        let credentials: Vec<u8> = percent_decode_str(&format!("{name}:{password}")).collect();
        // Base64 has only characters that a header may have.
        let mut value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(credentials))).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

async fn tunnel(
    stream: BoxedIo,
    address: &str,
    authorization: Option<HeaderValue>,
) -> Result<BoxedIo, HttpError> {
    let mut request = Request::connect(address)
        .header(HOST, address)
        .body(Full::default())?;
    if let Some(value) = authorization {
        request.headers_mut().insert(PROXY_AUTHORIZATION, value);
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
    let address = address.split('.').map(plain).collect::<Vec<_>>().join(".");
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
    use super::{
        BoxedIo, HttpError, Network, Proxy, dial_http, dial_https, http_target, io, is_exempt, tunnel,
    };
    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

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

    /// A network with one proxy variable and one connection, which leads to `address`.
    struct OneProxy {
        variable: (&'static str, &'static str),
        address: &'static str,
        stream: Mutex<Option<DuplexStream>>,
    }

    impl OneProxy {
        /// Also returns the proxy's end of the connection.
        fn new(variable: (&'static str, &'static str), address: &'static str) -> (Self, DuplexStream) {
            let (client, proxy) = duplex(1024);
            let stream = Mutex::new(Some(client));
            (
                Self {
                    variable,
                    address,
                    stream,
                },
                proxy,
            )
        }
    }

    #[async_trait::async_trait]
    impl Network for OneProxy {
        async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
            assert_eq!(address, self.address);
            Ok(Box::new(self.stream.lock().take().unwrap()))
        }

        async fn listen(&self, _address: &str) -> io::Result<Box<dyn support::Listener>> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn proxy_variable(&self, name: &str) -> Option<String> {
            (name == self.variable.0).then(|| self.variable.1.to_owned())
        }
    }

    async fn exchange(proxy: &mut DuplexStream, expected: &[u8], response: &[u8]) {
        let mut received = vec![0; expected.len()];
        proxy.read_exact(&mut received).await.unwrap();
        assert_eq!(received, expected);
        proxy.write_all(response).await.unwrap();
    }

    #[tokio::test]
    async fn a_socks_proxy_gets_the_password_and_resolves_the_name() {
        for (url, address) in [
            ("socks5://u:p%40@proxy", "proxy:1080"),
            ("socks5h://u:p%40@proxy:80", "proxy:80"),
        ] {
            let (net, mut proxy) = OneProxy::new(("HTTPS_PROXY", url), address);
            let client = async {
                let mut stream = dial_https(&net, "a.test:443").await.unwrap();
                stream.write_all(b"hello").await.unwrap();
            };
            let server = async {
                exchange(&mut proxy, b"\x05\x01\x02", b"\x05\x02").await;
                exchange(&mut proxy, b"\x01\x01u\x02p@", b"\x01\x00").await;
                let granted = [5, 0, 0, 1, 0, 0, 0, 0, 0, 0];
                exchange(&mut proxy, b"\x05\x01\x00\x03\x06a.test\x01\xbb", &granted).await;
                exchange(&mut proxy, b"hello", b"").await;
            };
            tokio::join!(client, server);
        }
    }

    #[tokio::test]
    async fn a_refusal_of_a_socks_proxy_is_an_error() {
        let (net, mut proxy) = OneProxy::new(("HTTP_PROXY", "socks5://proxy"), "proxy:1080");
        assert_eq!(http_target(&net, "a.test:80", "/x"), ("/x".to_owned(), None));
        let refusal = exchange(&mut proxy, b"\x05\x01\x00", b"\x05\xff");
        let (dialled, ()) = tokio::join!(dial_http(&net, "a.test:80"), refusal);
        assert!(
            dialled
                .err()
                .unwrap()
                .to_string()
                .starts_with("proxyconnect: SOCKS")
        );
    }

    #[tokio::test]
    async fn a_plain_request_goes_to_the_http_proxy_with_its_whole_url() {
        let (net, _proxy) = OneProxy::new(("http_proxy", "u:p%40@proxy:3128"), "proxy:3128");
        dial_http(&net, "a.test:80").await.unwrap();
        let (target, authorization) = http_target(&net, "a.test:80", "/x");
        assert_eq!(target, "http://a.test:80/x");
        assert_eq!(authorization.unwrap(), "Basic dTpwQA==");
        assert_eq!(http_target(&net, "localhost:80", "/x"), ("/x".to_owned(), None));
        // `HTTPS_PROXY` isn't for plain requests.
        assert_eq!(
            http_target(&ProxyIsDown, "a.test:80", "/x"),
            ("/x".to_owned(), None)
        );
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
        let invalid = Proxy::parse("ftp://u:hush@proxy").err().unwrap();
        assert!(!invalid.to_string().contains("hush"));
        let parsed = Proxy::parse("u:p%40@proxy:3128").unwrap();
        assert_eq!(parsed.address, "proxy:3128");
        let authorization = parsed.authorization();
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
        std::assert_matches!(refused.err(), Some(HttpError::Status(_)));
    }
}
