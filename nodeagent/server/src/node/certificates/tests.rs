use super::{Certificates, Purpose, client_identity};
use futures::FutureExt as _;
use jiff::Timestamp;
use nodeagent_server_host::config::NodeAgentConfig;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use support::{Env, WallClock};

/// Self-signed certificates are valid from 1975 to 4096.
const BEHIND: &str = "1970-01-01T00:00:00Z";
const RIGHT: &str = "2026-01-01T00:00:00Z";
const AHEAD: &str = "5000-01-01T00:00:00Z";

struct Clock(Mutex<Timestamp>);

impl Clock {
    fn set(&self, time: &str) {
        *self.0.lock().expect("a lock") = time.parse().expect("a time");
    }
}

impl WallClock for Clock {
    fn now(&self) -> Timestamp {
        *self.0.lock().expect("a lock")
    }
}

fn node(dir: &tempfile::TempDir, purpose: Purpose) -> (NodeAgentConfig, Env, Arc<Clock>) {
    let clock = Arc::new(Clock(Mutex::default()));
    clock.set(RIGHT);
    let env = Env {
        clock: Arc::clone(&clock) as _,
        ..Env::production()
    };
    let config = NodeAgentConfig::new("n", [127, 0, 0, 1].into(), dir.path().into(), "/run".into());
    let certificates = Certificates::new(&config, &env, purpose);
    let kept = certificates.keep(&certificates.self_signed().expect("a certificate"));
    kept.expect("a file");
    (config, env, clock)
}

#[tokio::test]
async fn a_wrong_clock_does_not_cost_a_node_its_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut config, env, clock) = node(&dir, Purpose::Client);
    clock.set(BEHIND);
    client_identity(&config, &env).await.expect("the kept one");
    clock.set(AHEAD);
    let reason = Certificates::new(&config, &env, Purpose::Client).missing_reason();
    assert!(reason.contains("the clock says 5000"), "{reason}");
    // A server that accepts no connection, so that the token is of no use.
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    config.api_servers = vec![server.local_addr().expect("an address").to_string()];
    drop(server);
    config.bootstrap_token = Some("revoked".to_owned());
    let mut joining = std::pin::pin!(client_identity(&config, &env));
    assert!(joining.as_mut().now_or_never().is_none());
    clock.set(RIGHT);
    let joined = tokio::time::timeout(Duration::from_secs(60), joining).await;
    joined.expect("another look").expect("the kept one");
}

#[tokio::test(start_paused = true)]
async fn the_time_of_renewal_follows_the_clock() {
    let dir = tempfile::tempdir().expect("a directory");
    let (config, env, clock) = node(&dir, Purpose::Client);
    let certificates = Certificates::new(&config, &env, Purpose::Client);
    let identity = certificates.load().expect("the kept one");
    let client = signing_client("");
    let mut due = std::pin::pin!(certificates.until_due(&client, &identity));
    let hour = Duration::from_secs(3600);
    assert!(tokio::time::timeout(hour, due.as_mut()).await.is_err());
    clock.set("4000-01-01T00:00:00Z");
    assert!(tokio::time::timeout(hour, due).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_servers_clock_decides_whether_a_certificate_is_unusable() {
    for (node_time, server_time, is_due) in [
        (RIGHT, RIGHT, false),
        (BEHIND, RIGHT, false),
        (RIGHT, BEHIND, false),
        (BEHIND, BEHIND, true),
        (RIGHT, AHEAD, true),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        let (config, env, clock) = node(&dir, Purpose::Client);
        clock.set(node_time);
        let printer = jiff::fmt::rfc2822::DateTimePrinter::new();
        let date = printer.timestamp_to_rfc9110_string(&server_time.parse().expect("a time"));
        let date = date.expect("a date");
        let refuse = move |_| {
            let response = http::Response::builder().status(401).header("date", &date);
            std::future::ready(response.body(kube::client::Body::empty()))
        };
        let client = kube::Client::new(tower::service_fn(refuse), "default");
        let certificates = Certificates::new(&config, &env, Purpose::Client);
        let identity = certificates.load().expect("the kept one");
        let due = tokio::time::timeout(
            Duration::from_secs(60),
            certificates.until_due(&client, &identity),
        );
        assert_eq!(due.await.is_ok(), is_due, "{node_time} {server_time}");
    }
}

#[test]
fn a_serving_certificate_for_another_address_is_not_used() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut config, env, _) = node(&dir, Purpose::Serving);
    assert!(
        Certificates::new(&config, &env, Purpose::Serving)
            .load()
            .is_some()
    );
    config.node_ip = [127, 0, 0, 2].into();
    assert!(
        Certificates::new(&config, &env, Purpose::Serving)
            .load()
            .is_none()
    );
}

/// A client whose API server signs every CSR at once.
fn signing_client(certificate: &str) -> kube::Client {
    let signed = serde_json::json!({"metadata": {"name": "csr-1"}, "spec": {"request": "", "signerName": ""},
        "status": {"certificate": k8s_openapi::ByteString(certificate.into())}});
    let respond = move |_| {
        let body = kube::client::Body::from(signed.to_string().into_bytes());
        std::future::ready(Ok::<_, !>(http::Response::new(body)))
    };
    kube::Client::new(tower::service_fn(respond), "default")
}

#[tokio::test(start_paused = true)]
async fn a_certificate_that_cannot_be_stored_is_used_and_requested_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let (config, env, _) = node(&dir, Purpose::Client);
    let file = Purpose::Serving.file(dir.path());
    // No file can replace a directory.
    std::fs::create_dir(&file).expect("a directory");
    let certificates = Certificates::new(&config, &env, Purpose::Serving);
    let client = signing_client("issued\n");
    let (used, mut in_use) = tokio::sync::mpsc::unbounded_channel();
    let rotation = certificates.rotate(&client, None, |identity| {
        used.send(identity.key_pem.clone()).expect("a receiver");
    });
    let repair = async {
        in_use.recv().await.expect("the first certificate");
        std::fs::remove_dir(&file).expect("removed");
        in_use.recv().await.expect("the second certificate")
    };
    let key = tokio::select! {
        biased;
        key = tokio::time::timeout(Duration::from_secs(60), repair) => key.expect("two certificates"),
        () = rotation => panic!("the rotation has ended"),
    };
    assert_eq!(
        std::fs::read_to_string(&file).expect("a file"),
        format!("issued\n{key}")
    );
}

/// Makes a CA for the node, and returns a certificate of it.
fn issue(config: &mut NodeAgentConfig, has_key_identifier: bool) -> trireme_tls::Identity {
    let [ca_key, key] = [(); 2].map(|()| trireme_tls::generate_key().expect("a key"));
    let ca = rcgen::CertificateParams::default();
    let mut own = rcgen::CertificateParams::default();
    config.ca_pem = Some(ca.self_signed(&ca_key).expect("a CA").pem());
    own.distinguished_name
        .push(rcgen::DnType::CommonName, "system:node:n");
    own.use_authority_key_identifier_extension = has_key_identifier;
    trireme_tls::Identity {
        cert_pem: own
            .signed_by(&key, &rcgen::Issuer::new(ca, ca_key))
            .expect("signed")
            .pem(),
        key_pem: key.serialize_pem(),
    }
}

#[tokio::test(start_paused = true)]
async fn an_outdated_certificate_is_renewed_once_even_if_the_signer_is_old() {
    for (has_key_identifier, expected) in [(false, 1), (true, 0)] {
        let dir = tempfile::tempdir().expect("a directory");
        let (mut config, env, _) = node(&dir, Purpose::Client);
        let identity = issue(&mut config, has_key_identifier);
        let client = signing_client(&identity.cert_pem);
        let mut renewals = 0;
        let certificates = Certificates::new(&config, &env, Purpose::Client);
        let rotation = certificates.rotate(&client, Some(identity), |_| renewals += 1);
        let _elapsed = tokio::time::timeout(Duration::from_secs(3600), rotation).await;
        assert_eq!(renewals, expected);
    }
}

#[tokio::test]
async fn a_damaged_certificate_is_refused_with_its_file_and_remedy_and_stays() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut config, env, _) = node(&dir, Purpose::Client);
    let identity = issue(&mut config, true);
    let file = Purpose::Client.file(dir.path());
    let whole = format!("{}{}", identity.cert_pem, identity.key_pem);
    std::fs::write(&file, &whole).expect("a file");
    client_identity(&config, &env).await.expect("the whole one");
    let flipped = |text: &str| {
        let block = pem::parse(text).expect("PEM");
        let mut bytes = block.contents().to_vec();
        *bytes.last_mut().expect("a byte") ^= 1;
        whole.replace(text, &pem::encode(&pem::Pem::new(block.tag(), bytes)))
    };
    let cuts = [0, 100, identity.cert_pem.len(), whole.len() - 60].map(|end| whole[..end].to_owned());
    for text in cuts
        .into_iter()
        .chain([flipped(&identity.cert_pem), flipped(&identity.key_pem)])
    {
        std::fs::write(&file, &text).expect("a file");
        let error = client_identity(&config, &env)
            .await
            .expect_err("damaged")
            .to_string();
        assert!(
            error.contains("kubelet-client.pem is damaged") && error.contains("trireme join"),
            "{error}"
        );
        assert_eq!(std::fs::read_to_string(&file).expect("a file"), text);

        // A serving certificate is replaced instead.
        let serving = Certificates::new(&config, &env, Purpose::Serving);
        std::fs::write(&serving.path, &text).expect("a file");
        assert!(serving.read().is_err());
        for _renewal in 0..2 {
            serving.keep(&identity).expect("replaced");
        }
        assert!(serving.read().is_ok());
        let kept = serving.path.with_extension("pem.replaced-1");
        assert_eq!(std::fs::read_to_string(&kept).unwrap_or_default(), text);
        disk::remove_file(&kept).expect("removed");
    }
}
