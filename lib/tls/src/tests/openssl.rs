//! Certificates that the program `openssl` has made.

use super::{TempDir, connected, files, issue, new_ca, request};
use crate::adapted::Adapted;
use crate::{
    CertificateAuthority, ClientTls, Identity, ServerTls, SigningRequest, Terms, TlsPolicy, TlsVersion,
    Usage, is_outdated, peer_identity, self_signed, to_sec1,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::process::Command;
use std::sync::Arc;

const NEW_KEY: &str = "-nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";

impl TempDir {
    fn openssl(&self, words: &str) {
        let output = Command::new("openssl")
            .args(words.split_whitespace())
            .current_dir(&self.0)
            .output();
        let output = output.expect("openssl is installed");
        assert!(output.status.success(), "{words}: {output:?}");
    }

    fn read(&self, name: &str) -> Identity {
        let text = |ending| std::fs::read_to_string(self.0.join(format!("{name}.{ending}"))).expect("a file");
        Identity {
            cert_pem: text("crt"),
            key_pem: text("key"),
        }
    }

    /// A CA. `more` can name its issuer.
    fn ca(&self, name: &str, subject: &str, more: &str) -> Identity {
        self.openssl(&format!(
            "req -x509 {NEW_KEY} -keyout {name}.key -out {name}.crt -subj {subject} {more}"
        ));
        self.read(name)
    }

    fn version_1(&self, name: &str, issuer: &str, more: &str) -> Identity {
        self.openssl(&format!(
            "req -new {NEW_KEY} -keyout {name}.key -out csr -subj /CN={name}/O=dev/O=ops"
        ));
        // From OpenSSL 3.2 on, `x509` always makes version 3, and `req` has an option for version 1.
        let help = Command::new("openssl")
            .args(["req", "-help"])
            .output()
            .expect("openssl");
        let has_option = String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("-x509v1");
        let command = if has_option {
            "req -x509v1 -config /dev/null"
        } else {
            "x509 -req"
        };
        self.openssl(&format!(
            "{command} -in csr -CA {issuer}.crt -CAkey {issuer}.key -set_serial 1 -out {name}.crt {more}"
        ));
        let identity = self.read(name);
        assert!(Adapted::version_1(&der(&identity)).is_some());
        identity
    }

    /// A server that requires a certificate of `ca.crt`.
    fn server(&self, version: TlsVersion) -> ServerTls {
        let identity = self.identity("server", &issue(&new_ca(), "server", "a"));
        let policy = TlsPolicy {
            max: Some(version),
            ..TlsPolicy::default()
        };
        ServerTls::from_files(files(identity, Some(&self.0.join("ca.crt"))), policy).expect("tls")
    }
}

fn der(identity: &Identity) -> Vec<u8> {
    pem::parse(&identity.cert_pem).expect("PEM").into_contents()
}

fn client(identity: &Identity) -> ClientTls {
    ClientTls::without_verification(Some(identity), &[b"h2"]).expect("tls")
}

#[tokio::test]
async fn a_version_1_certificate_is_verified_like_any_other() {
    let directory = TempDir::new("version-1");
    directory.ca("ca", "/CN=ca", "");
    directory.ca("namesake", "/CN=ca", "");
    let middle = directory.ca("middle", "/CN=middle", "-CA ca.crt -CAkey ca.key");
    let ann = directory.version_1("ann", "ca", "");
    let below = |name, issuer: &Identity| {
        let mut identity = directory.version_1("bob", name, "");
        identity.cert_pem += &issuer.cert_pem;
        identity
    };
    let mut bytes = der(&ann);
    let group = bytes.windows(3).position(|part| part == b"ops").expect("a group");
    bytes[group] = b'x';
    let altered = Identity {
        cert_pem: pem::encode(&pem::Pem::new("CERTIFICATE", bytes)),
        ..ann.clone()
    };
    for (case, identity, accepted) in [
        ("plain", &ann, true),
        ("of an intermediate CA", &below("middle", &middle), true),
        ("issued by a user", &below("ann", &ann), false),
        (
            "of another CA",
            &directory.version_1("eve", "namesake", ""),
            false,
        ),
        (
            "signed with SHA-1",
            &directory.version_1("old", "ca", "-sha1"),
            false,
        ),
        ("altered", &altered, false),
    ] {
        for version in [TlsVersion::V1_2, TlsVersion::V1_3] {
            assert_eq!(
                connected(&client(identity), &directory.server(version)).await,
                accepted,
                "{case}"
            );
        }
    }
}

#[test]
fn a_version_1_certificate_is_valid_only_in_its_time() {
    let directory = TempDir::new("version-1-time");
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(der(&directory.ca("ca", "/CN=ca", "")).into())
        .expect("a CA");
    let ann = der(&directory.version_1("ann", "ca", "-days 1"));
    let end = peer_identity(&ann)
        .expect("an identity")
        .expires_at
        .as_second()
        .unsigned_abs();
    let ann = Adapted::version_1(&ann).expect("version 1");
    for (second, valid) in [(end - 90_000, false), (end, true), (end + 1, false)] {
        let now = rustls_pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(second));
        assert_eq!(ann.verify_client(&[], &roots, now).is_ok(), valid);
    }
}

#[tokio::test]
async fn a_version_1_certificate_is_useless_without_its_key() {
    let directory = TempDir::new("version-1-key");
    directory.ca("ca", "/CN=ca", "");
    let ann = directory.version_1("ann", "ca", "");
    let eve = directory.version_1("eve", "ca", "");
    for (holder, accepted) in [(&ann, true), (&eve, false)] {
        let (_, key) = crate::pem_text::parse(holder).expect("PEM");
        let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).expect("a key");
        let presented = CertifiedKey::new(vec![der(&ann).into()], key);
        let mut config = Arc::unwrap_or_clone(client(holder).config());
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(presented));
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        for version in [TlsVersion::V1_2, TlsVersion::V1_3] {
            let server = directory.server(version);
            let (near, far) = tokio::io::duplex(64 << 10);
            let name = "a".try_into().expect("a name");
            let (_, outcome) = tokio::join!(connector.connect(name, near), server.accept(Box::new(far)));
            assert_eq!(outcome.is_ok(), accepted);
        }
    }
}

#[tokio::test]
async fn a_client_is_judged_by_the_extensions_that_go_reads() {
    let directory = TempDir::new("extensions");
    directory.ca("ca", "/CN=ca", "");
    directory.ca("namesake", "/CN=ca", "");
    let identity = directory.identity("server", &issue(&new_ca(), "server", "a"));
    let trusted = directory.0.join("ca.crt");
    let server = ServerTls::from_files(files(identity, Some(&trusted)), TlsPolicy::default()).expect("tls");
    // `req -x509` marks each of these as a CA.
    for (issuer, more, accepted) in [
        ("ca", "", true),
        ("ca", "-addext extendedKeyUsage=anyExtendedKeyUsage", true),
        ("ca", "-addext extendedKeyUsage=serverAuth", false),
        ("ca", "-addext 1.2.3.4=ASN1:NULL", true),
        ("ca", "-addext 1.2.3.4=critical,ASN1:NULL", false),
        ("namesake", "", false),
    ] {
        let ann = directory.ca(
            "ann",
            "/CN=ann",
            &format!("-CA {issuer}.crt -CAkey {issuer}.key {more}"),
        );
        assert_eq!(
            connected(&client(&ann), &server).await,
            accepted,
            "{issuer} {more}"
        );
        let holder = crate::adapted::key_holder(&der(&ann).into());
        assert!(webpki::EndEntityCert::try_from(&holder).is_ok(), "{more}");
    }
}

#[test]
fn a_huge_length_is_no_certificate() {
    let der = [[0x30, 10, 0x30, 0x88].as_slice(), &[0xff; 8]].concat();
    assert!(Adapted::version_1(&der).is_none());
}

#[test]
fn a_subject_is_read_as_go_reads_it() {
    let directory = TempDir::new("subjects");
    // These choose UTF8String, T61String and BMPString.
    for mask in ["utf8only", "nombstr", "MASK:0x800"] {
        directory.write(
            "config",
            format!("[req]\nstring_mask={mask}\ndistinguished_name=name\n[name]\n"),
        );
        let made = directory.ca("ca", "/CN=first/O=dev_1/O=ops/CN=zoë", "-utf8 -config config");
        let identity = peer_identity(&der(&made)).expect("an identity");
        assert_eq!(identity.common_name, "zoë");
        assert_eq!(identity.organizations, ["dev_1", "ops"]);
    }
}

#[test]
fn an_identity_has_the_user_id_and_the_fingerprint_of_its_certificate() {
    let directory = TempDir::new("fingerprint");
    let config =
        "oid_section=oids\n[oids]\nuser=1.3.6.1.4.1.57683.2\n[req]\ndistinguished_name=name\n[name]\n";
    directory.write("config", config);
    let made = directory.ca("ann", "/CN=ann/user=7", "-config config");
    let identity = peer_identity(&der(&made)).expect("an identity");
    assert_eq!(identity.uids, ["7"]);
    directory.openssl("x509 -in ann.crt -outform der -out ann.der");
    directory.openssl("dgst -sha256 -r -out hash ann.der");
    let hash = std::fs::read_to_string(directory.0.join("hash")).expect("a file");
    assert_eq!(identity.fingerprint, hash[..64]);
}

#[test]
fn a_ca_with_repeated_attributes_issues_certificates_that_openssl_verifies() {
    let directory = TempDir::new("issuer");
    let ca = directory.ca("ca", "/DC=com/DC=example/CN=ca", "");
    let ca = CertificateAuthority::from_pem(&ca.cert_pem, &ca.key_pem).expect("a CA");
    directory.identity("ann", &issue(&ca, "ann", "a"));
    directory.openssl("verify -CAfile ca.crt ann.crt");
}

#[test]
fn every_kind_of_certificate_passes_strict_verification() {
    let directory = TempDir::new("strict");
    let now = jiff::Timestamp::now();
    let foreign = directory.ca("foreign", "/CN=foreign", "-addext keyUsage=critical,keyCertSign");
    let foreign = CertificateAuthority::from_pem(&foreign.cert_pem, &foreign.key_pem).expect("a CA");
    directory.openssl(&format!(
        "req -new {NEW_KEY} -keyout ann.key -out csr -subj /CN=ann"
    ));
    let csr = SigningRequest::parse(&std::fs::read(directory.0.join("csr")).expect("a file")).expect("a CSR");
    let former = CertificateAuthority::generate("former", now).expect("a CA");
    directory.write("former.crt", former.cert_pem());
    for ca in [new_ca(), foreign] {
        directory.write("ca.crt", ca.cert_pem());
        directory.write("cross.crt", former.cross_sign(&ca, now).expect("signed"));
        for (usage, purpose) in [
            (Usage::Client, "sslclient"),
            (Usage::Server, "sslserver"),
            (Usage::Peer, "sslserver"),
        ] {
            let mut request = request("ann", "a");
            request.usage = usage;
            let terms = Terms {
                usage,
                digital_signature: true,
                key_encipherment: false,
                validity: request.validity,
            };
            for leaf in [
                ca.issue(&request, now).expect("issued").cert_pem,
                ca.sign(&csr, terms, now).expect("signed"),
            ] {
                assert!(!is_outdated(&leaf) && ca.is_issuer_of(&leaf) && !former.is_issuer_of(&leaf));
                directory.write("leaf.crt", leaf);
                for trust in ["ca.crt", "former.crt -untrusted cross.crt"] {
                    directory.openssl(&format!(
                        "verify -x509_strict -purpose {purpose} -CAfile {trust} leaf.crt"
                    ));
                }
            }
        }
    }
    directory.identity("own", &self_signed(&request("own", "a"), now).expect("signed"));
    directory.openssl("verify -x509_strict -CAfile own.crt own.crt");
    assert!(is_outdated(&directory.version_1("old", "foreign", "").cert_pem));
}

#[test]
fn a_key_in_sec1_is_the_one_that_openssl_writes() {
    let directory = TempDir::new("sec1");
    let identity = issue(&new_ca(), "ann", "a");
    directory.identity("ann", &identity);
    directory.write("pkcs8", &identity.key_pem);
    directory.openssl("ec -in pkcs8 -out ann.key");
    assert_eq!(to_sec1(&identity.key_pem), Some(directory.read("ann").key_pem));
    directory.openssl("genpkey -algorithm RSA -out ann.key");
    assert_eq!(to_sec1(&directory.read("ann").key_pem), None);
}
