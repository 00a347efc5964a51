//! CA discovery: a joining machine knows only the hash of the cluster's CA, and gets the CA
//! certificate from a server.
//!
//! API servers send the CA certificate after their own. It is accepted only if it matches the hash in the
//! token and has signed an API server certificate. No secret is sent before that. The user may address the
//! server by any name.

use crate::token::{Token, hash_of};
use anyhow::{Context as _, bail};
use apiserver_server::store_health::host;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use trireme_tls::ClientTls;
use x509_parser::extensions::GeneralName;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Only API servers have certificates for this name.
pub const API_SERVER_NAME: &str = "kubernetes.default.svc";

/// An unverified server. It has only proved that it has the private key for its certificate.
pub struct UnverifiedServer {
    /// `host:port` as the user gave it.
    called: String,
    peer: SocketAddr,
    /// The server's certificate chain. It is never empty.
    chain: Vec<CertificateDer<'static>>,
}

/// Normalizes a server address from the user to `host:port`, adding the default port if necessary.
pub fn with_port(server: &str) -> String {
    let port = trireme_config::configuration::API_PORT;
    match server.trim_start_matches("https://").trim_end_matches('/') {
        ip if ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) => format!("[{ip}]:{port}"),
        host if host.contains(':') && !host.ends_with(']') => host.to_owned(),
        host => format!("{host}:{port}"),
    }
}

/// Performs a TLS handshake without verifying the server's certificate chain.
pub async fn handshake(address: &str, stream: TcpStream) -> anyhow::Result<TlsStream<TcpStream>> {
    let config = ClientTls::without_verification(None, &[])?.config();
    let name = ServerName::try_from(host(address).to_owned())
        .with_context(|| format!("{address} isn't an address"))?;
    Ok(TlsConnector::from(config).connect(name, stream).await?)
}

impl UnverifiedServer {
    /// Connects to `address` (`host:port`) and records the server's certificate chain.
    pub async fn at(address: &str) -> anyhow::Result<Self> {
        let greet = async { handshake(address, TcpStream::connect(address).await?).await };
        let stream = timeout(HANDSHAKE_TIMEOUT, greet)
            .await
            .with_context(|| {
                format!(
                    "{address} does not answer within {} s",
                    HANDSHAKE_TIMEOUT.as_secs()
                )
            })?
            .with_context(|| format!("failed to connect to {address}"))?;
        let (stream, session) = stream.get_ref();
        let chain = session.peer_certificates().filter(|chain| !chain.is_empty());
        Ok(Self {
            called: address.to_owned(),
            peer: stream.peer_addr()?,
            chain: chain
                .with_context(|| format!("{address} has no certificate"))?
                .to_vec(),
        })
    }

    /// Returns the DNS names in the server's certificate.
    pub fn names(&self) -> Vec<String> {
        let certificate = pem::encode(&pem::Pem::new("CERTIFICATE", self.chain[0].to_vec()));
        trireme_config::pki::names_in(&certificate).unwrap_or_default()
    }

    /// Like [`UnverifiedServer::authority`], for the CA that a token names, or that the server
    /// proves to a prepared one.
    pub fn authority_for(&self, token: &Token) -> anyhow::Result<String> {
        let names = self.names();
        let mut hashes = self.chain.iter().filter_map(|der| hash_of(der).ok());
        let proven = hashes.find(|hash| names.iter().any(|name| token.accepts(name, hash)));
        self.authority(proven.as_ref().unwrap_or(&token.authority))
    }

    /// Returns the CA certificate with this hash from the server's chain, in PEM. The caller must then call
    /// [`UnverifiedServer::verify`].
    pub fn authority(&self, hash: &str) -> anyhow::Result<String> {
        let address = &self.called;
        let found = self
            .chain
            .iter()
            .find(|der| hash_of(der).is_ok_and(|own| own == hash));
        match (found, &self.chain[..]) {
            (Some(authority), _) => Ok(pem::encode_config(
                &pem::Pem::new("CERTIFICATE", authority.to_vec()),
                pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF),
            )),
            (None, [_, .., last]) => bail!(
                "{address} belongs to another cluster: its CA has the hash {}..., but the token expects {}...",
                short(&hash_of(last)?),
                short(hash)
            ),
            (None, _) => bail!(
                "{address} doesn't present its CA certificate, so the token can't verify it; issue a new certificate with \
                 `trireme keys`"
            ),
        }
    }

    /// Verifies that the server is an API server of the cluster with these CAs. Returns a `host:port` for
    /// which its certificate is valid: the one that the user gave, or else one of the server's IP addresses.
    ///
    /// # Errors
    /// Fails if the server isn't such an API server, or its certificate isn't currently valid.
    pub fn verify(&self, ca_pem: &str) -> anyhow::Result<String> {
        let mut roots = RootCertStore::empty();
        for block in pem::parse_many(ca_pem)? {
            roots.add(block.into_contents().into())?;
        }
        let provider = Arc::new(trireme_tls::crypto_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
        let is_valid_for = |name: &str| {
            let name = ServerName::try_from(name)?;
            verifier.verify_server_cert(&self.chain[0], &self.chain[1..], &name, &[], UnixTime::now())?;
            anyhow::Ok(())
        };
        is_valid_for(API_SERVER_NAME)
            .with_context(|| format!("failed to check the certificate of {}", self.called))?;
        if is_valid_for(host(&self.called)).is_ok() {
            return Ok(self.called.clone());
        }
        if is_valid_for(&self.peer.ip().to_string()).is_ok() {
            return Ok(self.peer.to_string());
        }
        let own = self
            .own_address()
            .with_context(|| format!("the certificate of {} has no address", self.called))?;
        Ok(SocketAddr::new(own, trireme_config::configuration::API_PORT).to_string())
    }

    /// Returns the server's own IP address from its certificate. The certificate lists that address after the
    /// `kubernetes` Service IP and the loopback address.
    fn own_address(&self) -> Option<IpAddr> {
        let (_, certificate) = x509_parser::parse_x509_certificate(&self.chain[0]).ok()?;
        let names = &certificate.subject_alternative_name().ok()??.value.general_names;
        let addresses = names.iter().filter_map(|name| match name {
            GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(*bytes).ok().map(IpAddr::from),
            _ => None,
        });
        addresses.skip_while(|address| !address.is_loopback()).nth(1)
    }
}

fn short(hash: &str) -> &str {
    hash.get(..12).unwrap_or(hash)
}

#[cfg(test)]
mod tests {
    use super::UnverifiedServer;
    use crate::token::authority_hash;
    use jiff::Timestamp;
    use support::{Env, Random};
    use trireme_config::pki::{Holder, Pki};
    use trireme_tls::{Identity, ServerTls};

    fn keys() -> (tempfile::TempDir, Pki) {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::new(directory.path());
        let address = "10.0.0.1".parse().expect("an address");
        pki.ensure(&[address], &Random::from_os(), Timestamp::now())
            .expect("made");
        (directory, pki)
    }

    async fn server_with(identity: &Identity) -> UnverifiedServer {
        let tls = ServerTls::new(identity, None, false).expect("tls");
        let listener = Env::production().net.listen("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.expect("a client");
            // The client disconnects without a request.
            let _ended = tls.accept(stream).await;
        });
        UnverifiedServer::at(&address).await.expect("a handshake")
    }

    #[tokio::test]
    async fn only_the_authority_that_the_token_names_is_taken() {
        let (_directory, pki) = keys();
        let (_other_directory, other) = keys();
        let server = server_with(&pki.identity(Holder::ApiServer).expect("an identity")).await;
        let ca = pki.ca().expect("a CA");
        let other = other.ca().expect("a CA");
        let found = server.authority(&authority_hash(&ca).expect("a hash"));
        assert_eq!(found.expect("found").trim(), ca.trim());
        assert_eq!(server.verify(&ca).expect("verified"), server.called);
        let error = server
            .authority(&authority_hash(&other).expect("a hash"))
            .expect_err("refused");
        assert!(
            error.to_string().contains("belongs to another cluster"),
            "{error}"
        );
        assert!(server.verify(&other).is_err());
    }

    #[tokio::test]
    async fn a_prepared_token_accepts_only_the_authority_that_its_proof_is_for() {
        let [ours, other] = [1, 2].map(|seed| crate::token::Token::prepare(&Random::seeded(seed), false));
        let (_directory, pki) = keys();
        let (_other_directory, impostor) = keys();
        let mut names = trireme_config::pki::Names::from_addresses(&[]);
        names.own.push(
            ours.proof(&authority_hash(&pki.ca().unwrap()).unwrap(), &[])
                .unwrap(),
        );
        // The impostor has copied the proof, which is public.
        for (pki, token, is_accepted) in [
            (&pki, &ours, true),
            (&pki, &other, false),
            (&impostor, &ours, false),
        ] {
            pki.issue(&[Holder::ApiServer], &names, Timestamp::now()).unwrap();
            let server = server_with(&pki.identity(Holder::ApiServer).unwrap()).await;
            assert_eq!(server.authority_for(token).is_ok(), is_accepted);
        }
    }

    #[tokio::test]
    async fn showing_the_authority_is_not_enough() {
        let (_directory, pki) = keys();
        let ca = pki.ca().expect("a CA");
        let mut identity = pki.identity(Holder::StoreMember).expect("an identity");
        identity.cert_pem += &ca;
        assert!(server_with(&identity).await.verify(&ca).is_err());
    }

    #[tokio::test]
    async fn a_name_that_the_certificate_lacks_leads_to_an_address_that_it_has() {
        let (_directory, pki) = keys();
        let mut server = server_with(&pki.identity(Holder::ApiServer).expect("an identity")).await;
        let ca = pki.ca().expect("a CA");
        server.called = "m1.example.com:6443".to_owned();
        assert_eq!(server.verify(&ca).expect("verified"), server.peer.to_string());
        server.peer = "192.168.0.1:6443".parse().expect("an address");
        assert_eq!(server.verify(&ca).expect("verified"), "10.0.0.1:6443");
    }
}
