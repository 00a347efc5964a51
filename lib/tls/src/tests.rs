//! Clients and servers that are configured with files.

mod openssl;

use super::{
    Allowed, CertificateAuthority, CertificateRequest, ClientTls, Identity, IdentityFiles, ServerTls,
    TlsFiles, TlsPolicy, TlsVersion, Trust, Usage, self_signed,
};
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber,
};
use std::path::{Path, PathBuf};
use std::time::Duration;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// A directory that is removed after the test.
struct TempDir(PathBuf);

impl TempDir {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("support-tls-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("a directory");
        Self(path)
    }

    fn write(&self, file: &str, text: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.join(file);
        std::fs::write(&path, text).expect("written");
        path
    }

    fn identity(&self, name: &str, identity: &Identity) -> IdentityFiles {
        IdentityFiles {
            cert: self.write(&format!("{name}.crt"), &identity.cert_pem),
            key: self.write(&format!("{name}.key"), &identity.key_pem),
        }
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _gone = disk::remove_tree(&self.0);
    }
}

pub(super) fn new_ca() -> CertificateAuthority {
    CertificateAuthority::generate("test", Timestamp::now()).expect("a root")
}

fn request(common_name: &str, host: &str) -> CertificateRequest {
    CertificateRequest {
        common_name: common_name.to_owned(),
        organizations: Vec::new(),
        subject_alt_names: vec![host.to_owned(), "127.0.0.1".to_owned()],
        usage: Usage::Peer,
        validity: Duration::from_secs(3600),
    }
}

pub(super) fn issue(ca: &CertificateAuthority, common_name: &str, host: &str) -> Identity {
    ca.issue(&request(common_name, host), Timestamp::now())
        .expect("a valid request")
}

fn files(identity: IdentityFiles, trust: Option<&Path>) -> TlsFiles {
    TlsFiles {
        identity,
        trust: trust.map(|path| Trust::File(path.to_owned())),
        revoked: None,
    }
}

/// Whether both sides consider themselves connected. A client learns late that it was rejected.
async fn connected(client: &ClientTls, server: &ServerTls) -> bool {
    let (near, far) = tokio::io::duplex(64 << 10);
    let (near, far) = tokio::join!(
        client.connect("127.0.0.1:1", Box::new(near)),
        server.accept(Box::new(far))
    );
    near.is_ok() && far.is_ok()
}

#[tokio::test]
async fn a_server_follows_its_files_and_keeps_what_worked() {
    let directory = TempDir::new("follow");
    let old = new_ca();
    let new = new_ca();
    let server_files = directory.identity("server", &issue(&old, "server", "a"));
    let server = ServerTls::from_files(files(server_files.clone(), None), TlsPolicy::default()).expect("tls");
    let trusting = |ca: &CertificateAuthority| ClientTls::new(ca.cert_pem(), None).expect("tls");
    assert!(connected(&trusting(&old), &server).await);
    let next = issue(&new, "server", "a");
    std::fs::write(&server_files.cert, &next.cert_pem).expect("written");
    assert!(
        connected(&trusting(&old), &server).await,
        "half a pair changes nothing"
    );
    std::fs::write(&server_files.key, &next.key_pem).expect("written");
    assert!(connected(&trusting(&new), &server).await);
    assert!(!connected(&trusting(&old), &server).await);
    std::fs::remove_file(&server_files.key).expect("removed");
    assert!(
        connected(&trusting(&new), &server).await,
        "a lost file changes nothing"
    );
}

#[tokio::test]
async fn a_client_follows_its_files() {
    let directory = TempDir::new("client");
    let old = new_ca();
    let new = new_ca();
    let trusted = directory.write("trusted.crt", new.cert_pem());
    let server_files = directory.identity("server", &issue(&new, "server", "a"));
    let server =
        ServerTls::from_files(files(server_files, Some(&trusted)), TlsPolicy::default()).expect("tls");
    let client_files = directory.identity("client", &issue(&old, "client", "b"));
    let client =
        ClientTls::from_files(files(client_files, Some(&trusted)), TlsPolicy::default()).expect("tls");
    assert!(!connected(&client, &server).await, "a stranger");
    directory.identity("client", &issue(&new, "client", "b"));
    assert!(connected(&client, &server).await);
}

#[tokio::test]
async fn only_allowed_names_are_let_in() {
    let directory = TempDir::new("names");
    let ca = new_ca();
    let trusted = directory.write("ca.crt", ca.cert_pem());
    let identity = directory.identity("server", &issue(&ca, "server", "a"));
    let client = ClientTls::new(ca.cert_pem(), Some(&issue(&ca, "m1", "m1.example.com"))).expect("tls");
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    for (allowed, let_in) in [
        (Allowed::Anyone, true),
        (Allowed::CommonNames(names(&["m2", "m1"])), true),
        (Allowed::CommonNames(names(&["m2"])), false),
        (Allowed::Hostnames(names(&["m1.example.com"])), true),
        (Allowed::Hostnames(names(&["127.0.0.1"])), true),
        (Allowed::Hostnames(names(&["m2.example.com"])), false),
    ] {
        let policy = TlsPolicy {
            allowed: allowed.clone(),
            ..TlsPolicy::default()
        };
        let server = ServerTls::from_files(files(identity.clone(), Some(&trusted)), policy).expect("tls");
        let accepted = connected(&client, &server).await;
        assert_eq!(accepted, let_in, "{allowed:?}");
    }
}

#[tokio::test]
async fn a_revoked_certificate_is_turned_away_as_soon_as_the_list_says_so() {
    let directory = TempDir::new("revoked");
    let ca = new_ca();
    let client_identity = issue(&ca, "m1", "b");
    let client = ClientTls::new(ca.cert_pem(), Some(&client_identity)).expect("tls");
    let list = directory.write("list.crl", revocation_list(&ca, None));
    let server = TlsFiles {
        revoked: Some(list),
        ..files(
            directory.identity("server", &issue(&ca, "server", "a")),
            Some(&directory.write("ca.crt", ca.cert_pem())),
        )
    };
    let server = ServerTls::from_files(server, TlsPolicy::default()).expect("tls");
    assert!(connected(&client, &server).await);
    directory.write("list.crl", revocation_list(&ca, Some(&client_identity)));
    assert!(!connected(&client, &server).await);
}

/// A list in DER, of one certificate or none.
fn revocation_list(ca: &CertificateAuthority, revoked: Option<&Identity>) -> Vec<u8> {
    let now = time::OffsetDateTime::now_utc();
    let serial = |identity: &Identity| {
        let pem = pem::parse(&identity.cert_pem).expect("PEM");
        let (_, certificate) = X509Certificate::from_der(pem.contents()).expect("a certificate");
        SerialNumber::from_slice(certificate.raw_serial())
    };
    let params = CertificateRevocationListParams {
        this_update: now,
        next_update: now + time::Duration::hours(1),
        crl_number: SerialNumber::from(1_u64),
        issuing_distribution_point: None,
        revoked_certs: revoked
            .map(|identity| RevokedCertParams {
                serial_number: serial(identity),
                revocation_time: now,
                reason_code: None,
                invalidity_date: None,
            })
            .into_iter()
            .collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let key = KeyPair::from_pem(ca.key_pem()).expect("a key");
    let issuer = Issuer::from_ca_cert_pem(ca.cert_pem(), key).expect("an issuer");
    params.signed_by(&issuer).expect("signed").der().to_vec()
}

#[tokio::test]
async fn versions_that_have_nothing_in_common_do_not_meet() {
    let directory = TempDir::new("versions");
    let ca = new_ca();
    let identity = directory.identity("server", &issue(&ca, "server", "a"));
    let trusted = directory.write("ca.crt", ca.cert_pem());
    let policy = |min, max| TlsPolicy {
        min,
        max,
        ..TlsPolicy::default()
    };
    let server = ServerTls::from_files(
        files(identity.clone(), None),
        policy(Some(TlsVersion::V1_3), None),
    );
    let client =
        |policy| ClientTls::from_files(files(identity.clone(), Some(&trusted)), policy).expect("tls");
    let server = server.expect("tls");
    assert!(connected(&client(policy(None, None)), &server).await);
    assert!(!connected(&client(policy(None, Some(TlsVersion::V1_2))), &server).await);
}

#[tokio::test]
async fn a_certificate_that_vouches_for_itself_can_be_trusted_by_itself_or_by_anyone() {
    let directory = TempDir::new("self");
    let made = self_signed(&request("m1", "localhost"), Timestamp::now()).expect("a certificate");
    let identity = directory.identity("self", &made);
    let server = ServerTls::from_files(files(identity.clone(), None), TlsPolicy::default()).expect("tls");
    let knowing = ClientTls::new(&made.cert_pem, None).expect("tls");
    assert!(connected(&knowing, &server).await);
    let careless = TlsFiles {
        trust: Some(Trust::Anyone),
        ..files(identity, None)
    };
    let careless = ClientTls::from_files(careless, TlsPolicy::default()).expect("tls");
    assert!(connected(&careless, &server).await);
    let strict = ClientTls::new(new_ca().cert_pem(), None).expect("tls");
    assert!(!connected(&strict, &server).await);
}

/// Like `openssl req -x509`: a CA certificate that also names a server.
fn self_signed_ca(host: &str, change: impl FnOnce(&mut CertificateParams)) -> Identity {
    let key = crate::generate_key().expect("a key");
    let mut params = CertificateParams::new([host.to_owned()]).expect("a name");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    Identity {
        cert_pem: params.self_signed(&key).expect("signed").pem(),
        key_pem: key.serialize_pem(),
    }
}

#[tokio::test]
async fn a_ca_that_is_trusted_may_be_an_end_itself() {
    let day = time::Duration::days(1);
    let own = "127.0.0.1";
    let other = "localhost";
    let good = || self_signed_ca(own, |_| ());
    let expired = self_signed_ca(own, |params| {
        params.not_after = time::OffsetDateTime::now_utc() - day;
    });
    let early = self_signed_ca(own, |params| {
        params.not_before = time::OffsetDateTime::now_utc() + day;
    });
    let usage = |usage| self_signed_ca(own, |params| params.extended_key_usages = vec![usage]);
    let clients = usage(ExtendedKeyUsagePurpose::ClientAuth);
    let servers = usage(ExtendedKeyUsagePurpose::ServerAuth);
    for (name, end, as_server, as_client) in [
        ("good", &good(), true, true),
        ("expired", &expired, false, false),
        ("early", &early, false, false),
        ("of another name", &self_signed_ca(other, |_| ()), false, true),
        ("for clients", &clients, false, true),
        ("for servers", &servers, true, false),
    ] {
        let trusting = ClientTls::new(&end.cert_pem, None).expect("tls");
        let server = ServerTls::new(end, None, false).expect("tls");
        assert_eq!(
            connected(&trusting, &server).await,
            as_server,
            "a server's, {name}"
        );
        let fine = good();
        let client = ClientTls::new(&fine.cert_pem, Some(end)).expect("tls");
        let server = ServerTls::new(&fine, Some(&end.cert_pem), true).expect("tls");
        assert_eq!(connected(&client, &server).await, as_client, "a client's, {name}");
        let server = ServerTls::new(&fine, Some(&good().cert_pem), true).expect("tls");
        assert!(!connected(&client, &server).await, "a stranger, {name}");
    }
}

#[test]
fn a_self_made_certificate_ends_when_it_should() {
    let now = Timestamp::now();
    let made = self_signed(&request("m1", "localhost"), now).expect("a certificate");
    let pem = pem::parse(&made.cert_pem).expect("PEM");
    let (_, certificate) = X509Certificate::from_der(pem.contents()).expect("a certificate");
    let end = (now + SignedDuration::from_hours(1)).as_second();
    assert_eq!(certificate.validity().not_after.timestamp(), end);
}

#[test]
fn new_keys_are_p_256() {
    let key = KeyPair::from_pem(&issue(&new_ca(), "server", "a").key_pem).expect("a key");
    assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
}
