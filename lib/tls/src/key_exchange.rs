//! Chooses the key exchange: the post-quantum X25519MLKEM768 if the peer has it, and otherwise X25519.
//!
//! A server of rustls prefers P-384 to X25519, and most clients list both. P-384 costs far more CPU time, and another
//! round trip, because they send no key share for it. So it is enabled only for a client that lists no other curve.

use super::TlsError;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::server::Acceptor;
use rustls::{NamedGroup, ServerConfig};
use std::io;
use std::sync::Arc;
use support::BoxedIo;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// A client sends key shares for the first two of these.
pub(super) static GROUPS: [&dyn SupportedKxGroup; 4] = [X25519MLKEM768, X25519, SECP256R1, SECP384R1];

/// A server's configuration, without and with P-384.
pub(super) struct ServerConfigs {
    pub usual: Arc<ServerConfig>,
    with_p384: Arc<ServerConfig>,
}

impl ServerConfigs {
    pub fn new(
        provider: Arc<CryptoProvider>,
        configure: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig, TlsError>,
    ) -> Result<Self, TlsError> {
        let mut usual = CryptoProvider::clone(&provider);
        usual
            .kx_groups
            .retain(|group| group.name() != NamedGroup::secp384r1);
        Ok(Self {
            usual: Arc::new(configure(Arc::new(usual))?),
            with_p384: Arc::new(configure(provider)?),
        })
    }

    pub async fn accept(&self, stream: BoxedIo) -> io::Result<TlsStream<BoxedIo>> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let listed = start.client_hello().named_groups().unwrap_or_default();
        let config = if listed.contains(&NamedGroup::X25519) || listed.contains(&NamedGroup::secp256r1) {
            &self.usual
        } else {
            &self.with_p384
        };
        start.into_stream(Arc::clone(config)).await
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, CryptoProvider, SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    use crate::tests::{issue, new_ca};
    use crate::{ServerTls, crypto_provider};
    use rustls::{ClientConfig, HandshakeKind, RootCertStore, version};
    use rustls_pki_types::CertificateDer;
    use rustls_pki_types::pem::PemObject as _;

    #[tokio::test]
    async fn the_key_exchange_is_post_quantum_if_it_can_be_and_p_384_only_if_it_must_be() {
        let ca = new_ca();
        let server = ServerTls::new(&issue(&ca, "server", "a"), None, false).unwrap();
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_slice(ca.cert_pem().as_bytes()).unwrap())
            .unwrap();
        for (kx_groups, in_1_2, in_1_3) in [
            (crypto_provider().kx_groups, X25519, X25519MLKEM768),
            (vec![X25519MLKEM768, SECP384R1], SECP384R1, X25519MLKEM768),
            (vec![X25519, SECP256R1, SECP384R1], X25519, X25519),
            (vec![SECP256R1, SECP384R1], SECP256R1, SECP256R1),
            (vec![SECP384R1], SECP384R1, SECP384R1),
        ] {
            for (version, expected) in [(&version::TLS12, in_1_2), (&version::TLS13, in_1_3)] {
                let provider = CryptoProvider {
                    kx_groups: kx_groups.clone(),
                    ..crypto_provider()
                };
                let config = ClientConfig::builder_with_provider(Arc::new(provider))
                    .with_protocol_versions(&[version])
                    .unwrap()
                    .with_root_certificates(roots.clone())
                    .with_no_client_auth();
                let (near, far) = tokio::io::duplex(64 << 10);
                let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
                let connecting = connector.connect("127.0.0.1".try_into().unwrap(), near);
                let (near, _far) = tokio::join!(connecting, server.accept(Box::new(far)));
                let (_, session) = near.unwrap().into_inner();
                assert_eq!(
                    session.negotiated_key_exchange_group().unwrap().name(),
                    expected.name()
                );
                assert_eq!(session.handshake_kind(), Some(HandshakeKind::Full));
            }
        }
    }
}
