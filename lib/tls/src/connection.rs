//! Both ends of a TLS connection over any byte stream.

use super::adapted::key_holder;
use super::check::{ClientCheck, Conditions, DeferredClientCheck, ServerCheck};
use super::failure::is_about_time;
use super::files::TlsFiles;
use super::key_exchange::ServerConfigs;
use super::pem_text::parse;
use super::policy::TlsPolicy;
use super::reload::Reloading;
use super::trusted_cas::TrustedCas;
use super::{ClientCredential, Identity, PeerIdentity, ProxyTrust, Rejection, TlsError, peer_identity};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use support::BoxFuture;
use support::BoxedIo;
use tokio_rustls::TlsConnector;

/// A TLS client configuration: the trusted CAs and an optional client certificate.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<Reloading<ClientConfig>>,
}

impl std::fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientTls { .. }")
    }
}

impl ClientTls {
    /// Creates a client that trusts `ca_pem`, presents `identity` on request, and offers HTTP/2.
    pub fn new(ca_pem: &str, identity: Option<&Identity>) -> Result<Self, TlsError> {
        Self::with_alpn(ca_pem, identity, &[b"h2"])
    }

    /// Like [`ClientTls::new`], with a choice of application protocols in order of preference.
    pub fn with_alpn(ca_pem: &str, identity: Option<&Identity>, alpn: &[&[u8]]) -> Result<Self, TlsError> {
        Self::fixed(Some(ca_pem), identity, alpn)
    }

    /// A client that accepts any certificate. The connection is encrypted, but the server isn't
    /// authenticated.
    pub fn without_verification(identity: Option<&Identity>, alpn: &[&[u8]]) -> Result<Self, TlsError> {
        Self::fixed(None, identity, alpn)
    }

    fn fixed(ca_pem: Option<&str>, identity: Option<&Identity>, alpn: &[&[u8]]) -> Result<Self, TlsError> {
        let policy = TlsPolicy::default();
        let conditions = Conditions::default();
        let config = client_config(ca_pem, identity, conditions, &policy, alpn)?;
        Ok(Self {
            config: Arc::new(Reloading::fixed(config)),
        })
    }

    /// Creates a client with the certificate and the CAs in `files`. They are reloaded when they change.
    ///
    /// # Errors
    /// When a file can't be read, or the key doesn't match the certificate.
    pub fn from_files(files: TlsFiles, policy: TlsPolicy) -> Result<Self, TlsError> {
        let config = Reloading::from_files(files.paths(), move || {
            let cas = files.read_cas()?;
            let identity = files.identity.read()?;
            let conditions = Conditions {
                allowed: policy.allowed.clone(),
                revoked: files.read_revoked()?,
            };
            let cas = cas.as_deref();
            client_config(cas, Some(&identity), conditions, &policy, &[b"h2"])
        })?;
        Ok(Self {
            config: Arc::new(config),
        })
    }

    /// Returns the rustls configuration that was loaded last, for libraries that make connections themselves.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.config.current()
    }

    /// Handshakes as a client of `address` (`host:port`), whose certificate must name that host.
    ///
    /// # Errors
    /// When the host isn't a valid name or the handshake fails.
    pub fn connect<'a>(&'a self, address: &'a str, stream: BoxedIo) -> BoxFuture<'a, io::Result<BoxedIo>> {
        Box::pin(async move {
            // The path of a Unix socket may have the form `host:port`, which gives the expected server name.
            let address = address.strip_prefix("unix:").unwrap_or(address);
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            let name = ServerName::try_from(host)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
            let stream = TlsConnector::from(self.config.newest().await)
                .connect(name, stream)
                .await?;
            Ok(Box::new(stream) as BoxedIo)
        })
    }
}

/// A TLS server configuration. Its certificate can be replaced while serving; new connections use
/// the newest one.
#[derive(Clone)]
pub struct ServerTls {
    config: Arc<Reloading<ServerConfigs>>,
    /// The verifier of the configurations that [`ServerTls::replace`] builds.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    /// The check that follows the handshake, because `verifier` leaves it out.
    deferred: Option<Arc<DeferredChecks>>,
    policy: TlsPolicy,
}

/// Whom a tolerant server trusts.
struct DeferredChecks {
    clients: Option<Arc<ClientCheck>>,
    /// With the common names that a proxy may have.
    proxies: Option<(Arc<ClientCheck>, Vec<String>)>,
}

impl ServerTls {
    /// Presents `identity`, and verifies client certificates against `client_ca`.
    /// If `client_required` is set, every client must present one.
    pub fn new(
        identity: &Identity,
        client_ca: Option<&str>,
        client_required: bool,
    ) -> Result<Self, TlsError> {
        Self::with_policy(identity, client_ca, client_required, TlsPolicy::default())
    }

    /// Like [`ServerTls::new`], with the versions and cipher suites of `policy`.
    pub fn with_policy(
        identity: &Identity,
        client_ca: Option<&str>,
        client_required: bool,
        policy: TlsPolicy,
    ) -> Result<Self, TlsError> {
        let check = fixed_client_check(client_ca, client_required, &policy)?;
        Self::fixed(identity, check.map(|check| check as _), None, policy)
    }

    /// Creates a server that completes the handshake even if it doesn't trust the client's certificate,
    /// so that the client can get a response or use other credentials. See [`ServerTls::handshake`].
    pub fn tolerant(
        identity: &Identity,
        client_ca: Option<&str>,
        proxies: Option<&ProxyTrust>,
        policy: TlsPolicy,
    ) -> Result<Self, TlsError> {
        let check = |ca_pem: Option<&str>| fixed_client_check(ca_pem, false, &policy);
        let proxy_ca = proxies.map(|trust| trust.ca_pem.as_str());
        let deferred = DeferredChecks {
            clients: check(client_ca)?,
            proxies: check(proxy_ca)?.zip(proxies.map(|trust| trust.names.clone())),
        };
        // The handshake names both CAs to the client.
        let all = client_ca
            .into_iter()
            .chain(proxy_ca)
            .collect::<Vec<_>>()
            .join("\n");
        let verifier = check(Some(all.as_str()).filter(|all| !all.is_empty()))?;
        let verifier = verifier.map(|check| Arc::new(DeferredClientCheck(check)) as _);
        Self::fixed(identity, verifier, Some(Arc::new(deferred)), policy)
    }

    fn fixed(
        identity: &Identity,
        verifier: Option<Arc<dyn ClientCertVerifier>>,
        deferred: Option<Arc<DeferredChecks>>,
        policy: TlsPolicy,
    ) -> Result<Self, TlsError> {
        let config = server_config(identity, verifier.clone(), &policy)?;
        Ok(Self {
            config: Arc::new(Reloading::fixed(config)),
            verifier,
            deferred,
            policy,
        })
    }

    /// Creates a server with the certificate in `files`. If `files` includes trusted CAs, clients must
    /// present a certificate. The files are reloaded when they change.
    ///
    /// # Errors
    /// When a file can't be read, or the key doesn't match the certificate.
    pub fn from_files(files: TlsFiles, policy: TlsPolicy) -> Result<Self, TlsError> {
        let config = Reloading::from_files(files.paths(), move || {
            let cas = files.read_cas()?;
            let identity = files.identity.read()?;
            let conditions = Conditions {
                allowed: policy.allowed.clone(),
                revoked: files.read_revoked()?,
            };
            let check = cas.map(|cas| client_check(&cas, true, conditions, &policy));
            server_config(&identity, check.transpose()?.map(|check| check as _), &policy)
        })?;
        Ok(Self {
            config: Arc::new(config),
            verifier: None,
            deferred: None,
            policy: TlsPolicy::default(),
        })
    }

    /// Serves new connections with `identity` from now on.
    /// Don't use this on a server that was created from files.
    ///
    /// # Errors
    /// When a PEM text can't be parsed; the old certificate stays.
    pub fn replace(&self, identity: &Identity) -> Result<(), TlsError> {
        let config = server_config(identity, self.verifier.clone(), &self.policy)?;
        self.config.replace(config);
        Ok(())
    }

    /// Handshakes as a server.
    ///
    /// # Errors
    /// When the handshake fails or the client's certificate isn't trusted.
    pub fn accept(&self, stream: BoxedIo) -> BoxFuture<'_, io::Result<(BoxedIo, Option<PeerIdentity>)>> {
        Box::pin(async move {
            match self.handshake(stream).await? {
                (stream, ClientCredential::Absent | ClientCredential::Proxy { .. }) => Ok((stream, None)),
                (stream, ClientCredential::Verified(identity)) => Ok((stream, Some(identity))),
                (_, ClientCredential::Rejected(why)) => {
                    Err(io::Error::new(io::ErrorKind::InvalidData, why.error))
                }
            }
        })
    }

    /// Like [`ServerTls::accept`], but a tolerant server keeps a connection whose certificate it rejects.
    ///
    /// # Errors
    /// When the handshake fails.
    pub fn handshake(&self, stream: BoxedIo) -> BoxFuture<'_, io::Result<(BoxedIo, ClientCredential)>> {
        Box::pin(async move {
            let config = self.config.newest().await;
            let stream = config.accept(stream).await?;
            // A resumed session has the chain of its first handshake, so that is checked again.
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
            let credential = self.credential(chain, config.usual.time_provider.current_time());
            Ok((Box::new(stream) as BoxedIo, credential))
        })
    }

    fn credential(&self, chain: &[CertificateDer<'_>], now: Option<UnixTime>) -> ClientCredential {
        let Some((end, intermediates)) = chain.split_first() else {
            return ClientCredential::Absent;
        };
        let identity = peer_identity(end);
        if let Some(checks) = &self.deferred {
            let verify = |check: &ClientCheck| {
                let now = now.ok_or(rustls::Error::FailedToGetCurrentTime)?;
                check.verify_client_cert(end, intermediates, now)
            };
            let unknown = || Err(rustls::CertificateError::UnknownIssuer.into());
            let as_client = checks.clients.as_deref().map_or_else(unknown, verify);
            if let (Some((check, names)), Some(identity)) = (&checks.proxies, &identity)
                && (names.is_empty() || names.contains(&identity.common_name))
                && verify(check).is_ok()
            {
                return ClientCredential::Proxy {
                    identity: identity.clone(),
                    is_client: as_client.is_ok(),
                };
            }
            if let Err(error) = as_client {
                // Verification stops at the first fault, so only a second one shows that time is the only one.
                let passes_in_its_time = |identity: &PeerIdentity| {
                    let seconds = u64::try_from(identity.valid_from.as_second()).unwrap_or(0);
                    let start = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
                    let check = checks.clients.as_deref();
                    check.is_some_and(|check| check.verify_client_cert(end, intermediates, start).is_ok())
                };
                let untimely = identity
                    .filter(|_| is_about_time(&error))
                    .filter(passes_in_its_time);
                return ClientCredential::Rejected(Rejection { error, untimely });
            }
        }
        identity.map_or(ClientCredential::Absent, ClientCredential::Verified)
    }
}

/// Parses the certificate chain and the key, and checks that they match.
fn presented(identity: &Identity, provider: &CryptoProvider) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let (chain, key) = parse(identity)?;
    let mut certified = CertifiedKey::from_der(chain.iter().map(key_holder).collect(), key, provider)?;
    certified.cert = chain;
    Ok(Arc::new(SingleCertAndKey::from(certified)))
}

/// Builds a client configuration. Without `ca_pem`, every server is trusted.
fn client_config(
    ca_pem: Option<&str>,
    identity: Option<&Identity>,
    conditions: Conditions,
    policy: &TlsPolicy,
    alpn: &[&[u8]],
) -> Result<ClientConfig, TlsError> {
    let provider = policy.provider()?;
    let inner: Option<(Arc<dyn ServerCertVerifier>, TrustedCas)> = match ca_pem {
        Some(ca_pem) => {
            let cas = TrustedCas::from_pem(ca_pem)?;
            let roots = Arc::clone(&cas.roots);
            let verifier =
                WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider)).build()?;
            Some((verifier, cas))
        }
        None => None,
    };
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&policy.versions())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerCheck {
            inner,
            conditions,
            provider: Arc::clone(&provider),
        }));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(presented(identity, &provider)?),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = alpn.iter().map(|p| p.to_vec()).collect();
    Ok(config)
}

fn fixed_client_check(
    client_ca: Option<&str>,
    client_required: bool,
    policy: &TlsPolicy,
) -> Result<Option<Arc<ClientCheck>>, TlsError> {
    let conditions = Conditions {
        allowed: policy.allowed.clone(),
        ..Conditions::default()
    };
    let check = client_ca.map(|ca_pem| client_check(ca_pem, client_required, conditions, policy));
    check.transpose()
}

fn client_check(
    ca_pem: &str,
    client_required: bool,
    conditions: Conditions,
    policy: &TlsPolicy,
) -> Result<Arc<ClientCheck>, TlsError> {
    let cas = TrustedCas::from_pem(ca_pem)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&cas.roots), policy.provider()?);
    let verifier = if client_required {
        verifier
    } else {
        verifier.allow_unauthenticated()
    };
    Ok(Arc::new(ClientCheck {
        inner: verifier.build()?,
        cas,
        conditions,
    }))
}

fn server_config(
    identity: &Identity,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    policy: &TlsPolicy,
) -> Result<ServerConfigs, TlsError> {
    let provider = policy.provider()?;
    let resolver = presented(identity, &provider)?;
    ServerConfigs::new(provider, |provider| {
        let builder =
            ServerConfig::builder_with_provider(provider).with_protocol_versions(&policy.versions())?;
        let builder = match verifier.clone() {
            None => builder.with_no_client_auth(),
            Some(verifier) => builder.with_client_cert_verifier(verifier),
        };
        let mut config = builder.with_cert_resolver(resolver.clone());
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    })
}

#[cfg(test)]
mod tests {
    use super::{Arc, CertifiedKey, ClientConfig, Reloading, SingleCertAndKey, parse};
    use crate::{
        CertificateAuthority, CertificateRequest, ClientCredential, ClientTls, Identity, PeerIdentity,
        ServerTls, TlsPolicy, TlsVersion, Usage, is_from_another_ca,
    };
    use jiff::Timestamp;
    use std::time::Duration;

    fn issue(ca: &CertificateAuthority, name: &str, usage: Usage) -> Identity {
        issue_at(ca, name, usage, Timestamp::now())
    }

    fn issue_at(ca: &CertificateAuthority, name: &str, usage: Usage, time: Timestamp) -> Identity {
        let request = CertificateRequest {
            common_name: name.to_owned(),
            organizations: vec!["system:nodes".to_owned()],
            subject_alt_names: vec!["localhost".to_owned(), "127.0.0.1".to_owned()],
            usage,
            validity: Duration::from_secs(3600),
        };
        ca.issue(&request, time).expect("a valid request")
    }

    async fn handshake(client: ClientTls, server: ServerTls) -> std::io::Result<Option<PeerIdentity>> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let (connected, accepted) = tokio::join!(
            client.connect("127.0.0.1:1", Box::new(near)),
            server.accept(Box::new(far))
        );
        connected?;
        accepted.map(|(_, identity)| identity)
    }

    #[tokio::test]
    async fn both_ends_authenticate() {
        let ca = CertificateAuthority::generate("test", Timestamp::now()).expect("a root");
        let server =
            ServerTls::new(&issue(&ca, "server", Usage::Server), Some(ca.cert_pem()), true).expect("tls");
        let client =
            ClientTls::new(ca.cert_pem(), Some(&issue(&ca, "system:node:a", Usage::Client))).expect("tls");
        let identity = handshake(client, server)
            .await
            .expect("a handshake")
            .expect("an identity");
        assert_eq!(identity.common_name, "system:node:a");
        assert_eq!(identity.organizations, ["system:nodes"]);
        let valid_seconds = identity.expires_at.as_second() - Timestamp::now().as_second();
        assert!((3500..=3600).contains(&valid_seconds), "{valid_seconds}");
    }

    /// Each client connects twice, because its second handshake resumes the session of the first.
    #[tokio::test]
    async fn a_tolerant_server_names_only_a_trusted_client_that_has_the_key() {
        let now = Timestamp::now();
        let [ca, other] = ["test"; 2].map(|name| CertificateAuthority::generate(name, now).expect("a root"));
        let serving = issue(&ca, "server", Usage::Server);
        let [good, foreign] = [&ca, &other].map(|ca| issue(ca, "ann", Usage::Client));
        let day = Duration::from_hours(24);
        let [expired, early] = [now - day, now + day].map(|time| issue_at(&ca, "ann", Usage::Client, time));
        let expired_foreign = issue_at(&other, "ann", Usage::Client, now - day);
        let expired_serving = issue_at(&ca, "ann", Usage::Server, now - day);
        let ca_pem = ca.cert_pem();
        for version in [TlsVersion::V1_2, TlsVersion::V1_3] {
            let policy = TlsPolicy {
                max: Some(version),
                ..TlsPolicy::default()
            };
            let server = ServerTls::tolerant(&serving, Some(ca_pem), None, policy).expect("tls");
            server.replace(&serving).expect("replaced");
            for (certificate, key, expected) in [
                (&good, &good, "ann"),
                (&foreign, &foreign, "rejected"),
                (&serving, &serving, "rejected"),
                (&good, &foreign, "failed"),
                (&expired, &expired, "untimely"),
                (&early, &early, "untimely"),
                (&expired, &good, "failed"),
                (&expired_foreign, &expired_foreign, "rejected"),
                (&expired_serving, &expired_serving, "rejected"),
            ] {
                let client = presenting(ca_pem, certificate, key);
                for _ in 0..2 {
                    assert_eq!(outcome(&client, &server).await, expected, "{version:?}");
                }
            }
            assert!(
                handshake(presenting(ca_pem, &foreign, &foreign), server)
                    .await
                    .is_err()
            );
        }
    }

    /// Builds a client without checking that the key belongs to the certificate.
    fn presenting(ca_pem: &str, certificate: &Identity, key: &Identity) -> ClientTls {
        let mut config = ClientConfig::clone(&ClientTls::new(ca_pem, None).expect("tls").config());
        let keys = config.crypto_provider().key_provider;
        let key = keys.load_private_key(parse(key).expect("PEM").1).expect("a key");
        let certified = CertifiedKey::new(parse(certificate).expect("PEM").0, key);
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified));
        ClientTls {
            config: Arc::new(Reloading::fixed(config)),
        }
    }

    async fn outcome(client: &ClientTls, server: &ServerTls) -> String {
        let (near, far) = tokio::io::duplex(64 << 10);
        let connecting = async {
            // Reading until the end takes in the session's tickets.
            let mut stream = client.connect("127.0.0.1:1", Box::new(near)).await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        let accepting = async {
            match server.handshake(Box::new(far)).await {
                Ok((_, ClientCredential::Verified(identity))) => identity.common_name,
                Ok((_, ClientCredential::Rejected(why))) if why.untimely.is_some() => "untimely".to_owned(),
                Ok((_, ClientCredential::Rejected(_))) => "rejected".to_owned(),
                Ok((_, ClientCredential::Proxy { .. })) => "proxy".to_owned(),
                Ok((_, ClientCredential::Absent)) => "absent".to_owned(),
                Err(_) => "failed".to_owned(),
            }
        };
        tokio::join!(connecting, accepting).1
    }

    /// During a CA rotation, some clients know only the old CA.
    #[tokio::test]
    async fn a_client_of_an_old_ca_trusts_one_that_it_has_signed() {
        let now = Timestamp::now();
        let old = CertificateAuthority::generate("old", now).expect("a root");
        let new = CertificateAuthority::generate("new", now).expect("a root");
        let vouched = old.cross_sign(&new, now).expect("signed");
        let plain = issue(&new, "server", Usage::Server);
        let client = |ca: &CertificateAuthority| ClientTls::new(ca.cert_pem(), None).expect("tls");
        let server = |identity: &Identity| ServerTls::new(identity, None, false).expect("tls");
        assert!(handshake(client(&old), server(&plain)).await.is_err());
        let chain = Identity {
            cert_pem: format!("{}{}{vouched}", plain.cert_pem, new.cert_pem()),
            key_pem: plain.key_pem,
        };
        for ca in [&old, &new] {
            handshake(client(ca), server(&chain)).await.expect("a handshake");
        }
    }

    #[tokio::test]
    async fn a_server_of_another_ca_is_recognized() {
        let now = Timestamp::now();
        let ours = CertificateAuthority::generate("store", now).expect("a root");
        for name in ["store", "another name"] {
            let other = CertificateAuthority::generate(name, now).expect("a root");
            let server = ServerTls::new(&issue(&other, "server", Usage::Server), None, false).expect("tls");
            let client = ClientTls::new(ours.cert_pem(), None).expect("tls");
            let (near, far) = tokio::io::duplex(64 << 10);
            let (connected, _) = tokio::join!(
                client.connect("127.0.0.1:1", Box::new(near)),
                server.accept(Box::new(far))
            );
            let error = connected.err().expect("an error");
            assert!(is_from_another_ca(&error), "{error}");
        }
    }

    #[tokio::test]
    async fn a_stranger_is_rejected() {
        let ca = CertificateAuthority::generate("test", Timestamp::now()).expect("a root");
        let other = CertificateAuthority::generate("other", Timestamp::now()).expect("a root");
        let server =
            ServerTls::new(&issue(&ca, "server", Usage::Server), Some(ca.cert_pem()), true).expect("tls");
        let client = ClientTls::new(ca.cert_pem(), Some(&issue(&other, "x", Usage::Client))).expect("tls");
        assert!(handshake(client, server).await.is_err());
    }
}
