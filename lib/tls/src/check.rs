//! Checks on a peer's certificate beyond a trusted signature: it must have an allowed name and
//! must not be revoked.

use super::adapted::{Adapted, key_holder, readable};
use super::peer_identity;
use super::policy::Allowed;
use super::revocation::Revoked;
use super::trusted_cas::{Purpose, TrustedCas};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;

/// Requirements for a certificate whose signature is already trusted.
#[derive(Debug, Clone, Default)]
pub struct Conditions {
    pub allowed: Allowed,
    pub revoked: Revoked,
}

impl Conditions {
    fn check(&self, end: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<(), Error> {
        if std::iter::once(end)
            .chain(others)
            .any(|der| self.revoked.contains(der))
        {
            return Err(Error::InvalidCertificate(CertificateError::Revoked));
        }
        let allowed = match &self.allowed {
            Allowed::Anyone => true,
            Allowed::CommonNames(names) => {
                peer_identity(end).is_some_and(|identity| names.contains(&identity.common_name))
            }
            Allowed::Hostnames(names) => {
                let certificate = ParsedCertificate::try_from(end)?;
                names.iter().any(|name| {
                    ServerName::try_from(name.as_str())
                        .is_ok_and(|name| verify_server_name(&certificate, &name).is_ok())
                })
            }
        };
        if allowed {
            Ok(())
        } else {
            // This error makes rustls send the alert `bad_certificate`, as Go's TLS does.
            Err(Error::InvalidCertificate(CertificateError::NotValidForName))
        }
    }
}

/// Verifies client certificates.
#[derive(Debug)]
pub struct ClientCheck {
    pub inner: Arc<dyn ClientCertVerifier>,
    /// The CAs that `inner` trusts.
    pub cas: TrustedCas,
    pub conditions: Conditions,
}

impl ClientCertVerifier for ClientCheck {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = match Adapted::client(end_entity) {
            Some(certificate) => certificate.verify_client(intermediates, &self.cas.roots, now),
            None => self
                .inner
                .verify_client_cert(end_entity, intermediates, now)
                .map(drop),
        };
        if let Err(rejected) = verified
            && !self.cas.include(end_entity, Purpose::Client, now)
        {
            return Err(rejected);
        }
        self.conditions.check(end_entity, intermediates)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner
            .verify_tls12_signature(message, &key_holder(cert), signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner
            .verify_tls13_signature(message, &key_holder(cert), signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Lets a handshake complete with any certificate, if the client proves that it has the key.
/// The chain must be given to the inner check afterwards.
#[derive(Debug)]
pub struct DeferredClientCheck(pub Arc<ClientCheck>);

impl ClientCertVerifier for DeferredClientCheck {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Verifies server certificates. Without `inner` and its CAs, every certificate is accepted: the connection
/// is encrypted but not authenticated, as between etcd members with `--peer-auto-tls`.
#[derive(Debug)]
pub struct ServerCheck {
    pub inner: Option<(Arc<dyn ServerCertVerifier>, TrustedCas)>,
    pub conditions: Conditions,
    pub provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ServerCheck {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some((inner, cas)) = &self.inner
            && let Err(rejected) =
                inner.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
            && !cas.include(end_entity, Purpose::Server(server_name), now)
        {
            return Err(rejected);
        }
        self.conditions.check(end_entity, intermediates)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, &readable(cert), signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, &readable(cert), signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
