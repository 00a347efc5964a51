use super::{HttpError, MAX_BODY_BYTES, Scope, Url, follow, get, headers};
use futures::FutureExt as _;
use parking_lot::Mutex;
use support::BoxedIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

fn url(path: &str) -> Url {
    Url::from_action(false, "pod", 80, path)
}

fn moved(location: &str) -> String {
    format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\nContent-Length: 5\r\n\r\nFound")
}

/// Returns the status with the body, and the requests. Each response is there before its request.
async fn exchange(
    mut url: Url,
    given: &[(&str, &str)],
    responses: &[&str],
) -> (Result<String, HttpError>, Vec<Vec<u8>>) {
    let clients = Mutex::new(Vec::<BoxedIo>::new());
    let mut servers = Vec::new();
    for response in responses {
        let (client, mut server) = duplex(1 << 16);
        server.write_all(response.as_bytes()).await.unwrap();
        server.shutdown().await.unwrap();
        clients.lock().push(Box::new(client));
        servers.push(server);
    }
    let given: Vec<_> = given
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect();
    let result = async {
        let dial = |_| std::future::ready(Ok(clients.lock().remove(0))).boxed();
        let response = get(&dial, &mut url, headers(&given, "test")?).await?;
        Ok(format!(
            "{} {}",
            response.status().as_u16(),
            response.text().await?
        ))
    };
    let result = result.await;
    drop(clients);
    let mut requests = vec![Vec::new(); servers.len()];
    for (mut server, request) in servers.into_iter().zip(&mut requests) {
        server.read_to_end(request).await.unwrap();
    }
    (result, requests)
}

#[test]
fn a_path_is_sent_as_go_sends_it() {
    for (path, sent) in [
        ("", "/"),
        ("a/../b?c=%20&d#e", "/a/../b?c=%20&d"),
        ("/a%2Fb", "/a%2Fb"),
        ("/a b/ü", "/a%20b/%C3%BC"),
        ("/100%?a", "/100%25%3Fa"),
        ("/a\r\nB: c", "/a%0D%0AB:%20c"),
        ("http://localhost:1/health", "/health"),
    ] {
        assert_eq!(url(path).request_target().unwrap().to_string(), sent);
    }
    assert_eq!(
        Url::from_action(true, "fd00::1", 1, "").to_string(),
        "https://[fd00::1]:1/"
    );
}

#[test]
fn a_location_is_resolved_within_the_host() {
    for (location, expected) in [
        ("/ui/#/login", Some("http://pod:80/ui/")),
        ("./down", Some("http://pod:80/a/down")),
        ("app/down?x=http://y", Some("http://pod:80/a/app/down?x=http://y")),
        ("../../c/d/..", Some("http://pod:80/c/")),
        ("?r", Some("http://pod:80/a/b?r")),
        ("#f", Some("http://pod:80/a/b?q=/z")),
        ("HTTPS://pod", Some("https://pod/")),
        ("//pod:81/x", Some("http://pod:81/x")),
        ("//elsewhere/x", None),
        ("http://pod@elsewhere/", None),
        ("mailto:pod", None),
    ] {
        let next = url("/a/b?q=/z").redirected(location).expect(location);
        assert_eq!(next.map(|url| url.to_string()).as_deref(), expected);
    }
    for location in ["ftp://pod/", "/%zz", ":a"] {
        assert!(url("/").redirected(location).is_err(), "{location}");
    }
}

#[tokio::test]
async fn a_given_host_header_lasts_until_an_absolute_redirect() {
    let given = [("host", "shop"), ("Accept", ""), ("content-length", "5")];
    let (result, requests) = exchange(url("/"), &given, &[&moved("a"), &moved("http://pod/b"), OK]).await;
    assert_eq!(result.unwrap(), "200 ok");
    let same = "User-Agent: test\r\nConnection: close\r\n";
    assert_eq!(
        String::from_utf8(requests.concat()).unwrap(),
        format!(
            "GET / HTTP/1.1\r\nHost: shop\r\n{same}\r\n\
             GET /a HTTP/1.1\r\nHost: shop\r\n{same}Referer: http://pod:80/\r\n\r\n\
             GET /b HTTP/1.1\r\nHost: pod\r\nReferer: http://pod:80/a\r\n{same}\r\n"
        )
    );
}

#[tokio::test]
async fn a_header_that_is_not_ascii_is_sent_as_utf_8() {
    let (result, requests) = exchange(url("/"), &[("X-City", "Zürich")], &[OK]).await;
    assert_eq!(result.unwrap(), "200 ok");
    assert!(
        str::from_utf8(&requests[0])
            .unwrap()
            .contains("X-City: Zürich\r\n")
    );
}

#[tokio::test]
async fn the_responses_of_simple_servers_are_understood() {
    let long = "x".repeat(MAX_BODY_BYTES);
    for (response, expected) in [
        ("HTTP/1.0 200\n\nto the end", "200 to the end"),
        (&format!("HTTP/1.1 103 Hints\r\n\r\n{OK}"), "200 ok"),
        ("HTTP/1.1 200 OK\r\nA : b\r\n c\r\nD e: f\r\n\r\n", "200 "),
        (
            &format!("HTTP/1.1 200 OK\r\n{}\r\n", "Set-Cookie: a\r\n".repeat(200)),
            "200 ",
        ),
        (
            "HTTP/1.1 503 No\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n1;x\r\nb\r\n0\r\n\r\n",
            "503 ab",
        ),
        (
            &format!("HTTP/1.1 200 OK\r\nContent-Length: 99999\r\n\r\n{long}y"),
            &format!("200 {long}"),
        ),
        (&moved("http://elsewhere/"), "302 Found"),
        (&moved(""), "302 Found"),
    ] {
        assert_eq!(
            exchange(url("/"), &[], &[response]).await.0.expect(response),
            expected
        );
    }
    for response in ["", "SSH-2.0\r\n", &OK[..OK.len() - 1]] {
        let (result, _) = exchange(url("/"), &[], &[response]).await;
        std::assert_matches!(result, Err(HttpError::Protocol(_)), "{response}");
    }
}

#[tokio::test]
async fn the_tenth_redirect_and_a_line_break_in_a_header_are_errors() {
    let (result, requests) = exchange(url("/"), &[], &[moved("/").as_str(); 10]).await;
    assert!(matches!(result, Err(HttpError::Redirects(_))) && !requests[9].is_empty());
    let (result, _) = exchange(url("/"), &[("X", "1\r\nY: 2")], &[OK]).await;
    std::assert_matches!(result, Err(HttpError::Header(_)));
}

#[tokio::test]
async fn tls_accepts_p_521_and_tells_a_plain_server_from_a_failing_one() {
    let url = Url::from_action(true, "pod", 443, "/");
    let (result, _) = exchange(url.clone(), &[], &[""]).await;
    std::assert_matches!(result, Err(HttpError::Tls(_)));
    let (result, requests) = exchange(url, &[], &[OK]).await;
    std::assert_matches!(result, Err(HttpError::NotTls));
    let mut acceptor = rustls::server::Acceptor::default();
    acceptor.read_tls(&mut &requests[0][..]).unwrap();
    let accepted = acceptor.accept().ok().flatten().expect("a ClientHello");
    let p_521 = rustls::SignatureScheme::ECDSA_NISTP521_SHA512;
    assert!(accepted.client_hello().signature_schemes().contains(&p_521));
}

#[test]
fn a_location_on_another_host_inherits_the_scheme() {
    let issuer = Url::parse("https://a:1/b/c").unwrap();
    for (location, expected) in [
        ("d", "https://a:1/b/d"),
        ("//e/f", "https://e/f"),
        ("http://e", "http://e/"),
    ] {
        assert_eq!(issuer.join(location).unwrap().to_string(), expected);
    }
}

#[tokio::test]
async fn a_document_is_not_fetched_without_tls() {
    let tls = trireme_tls::ClientTls::without_verification(None, &[]).unwrap();
    let dial = |_| std::future::ready(Err(std::io::ErrorKind::Unsupported.into())).boxed();
    let result = follow(
        &dial,
        Scope::Verified(&tls),
        &mut url("/"),
        http::HeaderMap::new(),
    )
    .await;
    std::assert_matches!(result.err(), Some(HttpError::NotHttps(_)));
}
