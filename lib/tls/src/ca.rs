//! A certificate authority and the certificates that it issues.

use super::der::{ISSUER, Parts, SUBJECT, VALIDITY, items, sequence};
use super::pem_text::{certificates, encode};
use super::{BACKDATING, Identity, Issuance, SigningRequest, Subject, TlsError, peer_identity};
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData, SigningKey as _,
};
use std::time::Duration;
use x509_parser::prelude::{FromDer as _, ParsedExtension, X509Certificate};

const CA_VALIDITY: SignedDuration = SignedDuration::from_hours(24 * 365 * 10);
/// A CA is valid from 2000 on, so that one from a clock that was ahead works after the correction.
const CA_START: Timestamp = Timestamp::constant(946_684_800, 0);
/// A clock that shows a time before 2026 is wrong, so a CA's years are counted from then at the earliest.
const EARLIEST_PRESENT: Timestamp = Timestamp::constant(1_767_225_600, 0);

/// Returns a new ECDSA P-256 key. rcgen's default is P-384, which is several times slower.
///
/// # Errors
/// When the operating system gives no random bytes.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// What a certificate may be used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    Client,
    Server,
    /// Both client and server authentication, as between members of the store.
    Peer,
}

/// The subject and purpose of a certificate to issue.
#[derive(Debug, Clone)]
pub struct CertificateRequest {
    pub common_name: String,
    pub organizations: Vec<String>,
    /// DNS names and IP addresses in text form.
    pub subject_alt_names: Vec<String>,
    pub usage: Usage,
    pub validity: Duration,
}

/// The usages and the lifetime of a certificate that is issued for a [`SigningRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terms {
    pub usage: Usage,
    pub digital_signature: bool,
    pub key_encipherment: bool,
    pub validity: Duration,
}

/// A self-signed root that issues certificates.
pub struct CertificateAuthority {
    cert_pem: String,
    key_pem: String,
    issuer: Issuer<'static, KeyPair>,
    /// The subject in DER.
    name: Vec<u8>,
    key_identifier: Option<Vec<u8>>,
    created_at: Timestamp,
    valid_from: Timestamp,
    expires_at: Timestamp,
}

impl CertificateAuthority {
    /// Generates a root CA that is valid until ten years after `now`.
    pub fn generate(common_name: &str, now: Timestamp) -> Result<Self, TlsError> {
        let key = generate_key()?;
        let mut params = ca_params(common_name, now)?;
        params.serial_number = Some(super::serial::new(key.der_bytes(), now).into());
        let cert_pem = params.self_signed(&key)?.pem();
        Self::from_pem(&cert_pem, &key.serialize_pem())
    }

    /// Cross-signs the CA `other`. With this certificate in a server's chain, clients that trust only this CA
    /// accept certificates that `other` has issued.
    ///
    /// # Errors
    /// When `other` has no common name, or signing fails.
    pub fn cross_sign(&self, other: &Self, now: Timestamp) -> Result<String, TlsError> {
        let name = certificates(&other.cert_pem)
            .ok()
            .and_then(|chain| peer_identity(chain.first()?))
            .ok_or_else(|| TlsError::Pem("the CA certificate has no common name".to_owned()))?;
        let mut params = ca_params(&name.common_name, now)?;
        params.use_authority_key_identifier_extension = true;
        // The certificates of `other` name it by this identifier, which other programs derive in other ways.
        if let Some(identifier) = &other.key_identifier {
            params.key_identifier_method = KeyIdMethod::PreSpecified(identifier.clone());
        }
        Ok(params.signed_by(other.issuer.key(), &self.issuer)?.pem())
    }

    /// Loads a CA. If `cert_pem` has several certificates, the first one is the CA's.
    pub fn from_pem(cert_pem: &str, key_pem: &str) -> Result<Self, TlsError> {
        let issuer = Issuer::from_ca_cert_pem(cert_pem, KeyPair::from_pem(key_pem)?)?;
        let block = pem::parse(cert_pem).map_err(unreadable)?;
        let (_, certificate) = X509Certificate::from_der(block.contents()).map_err(unreadable)?;
        let not_before = certificate.validity().not_before.timestamp();
        let not_after = certificate.validity().not_after.timestamp();
        Ok(Self {
            name: certificate.subject().as_raw().to_vec(),
            key_identifier: certificate.iter_extensions().find_map(|extension| {
                match extension.parsed_extension() {
                    ParsedExtension::SubjectKeyIdentifier(identifier) => Some(identifier.0.to_vec()),
                    _ => None,
                }
            }),
            created_at: super::serial::issued_at(&certificate),
            valid_from: Timestamp::from_second(not_before).unwrap_or(Timestamp::MIN),
            expires_at: Timestamp::from_second(not_after).unwrap_or(Timestamp::MAX),
            cert_pem: cert_pem.to_owned(),
            key_pem: key_pem.to_owned(),
            issuer,
        })
    }

    pub fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// Returns when the CA was generated, by the clock of that time.
    pub fn created_at(&self) -> Timestamp {
        self.created_at
    }

    /// Returns a copy of the CA's certificate that is valid at `now`, if the original starts later. Go refuses
    /// a CA that isn't valid yet, and a client that trusts the copy accepts the same certificates.
    ///
    /// # Errors
    /// When signing fails.
    pub fn backdated(&self, now: Timestamp) -> Result<Option<String>, TlsError> {
        if self.valid_from <= now {
            return Ok(None);
        }
        let not_der = || unreadable("the CA's isn't DER");
        let block = pem::parse(&self.cert_pem).map_err(unreadable)?;
        let mut parts = Parts::parse(block.contents()).ok_or_else(not_der)?;
        let validity = parts.fields.get_mut(VALIDITY).ok_or_else(not_der)?;
        let end = items(validity)
            .and_then(|mut dates| dates.pop())
            .ok_or_else(not_der)?;
        let start = yasna::models::UTCTime::from_datetime(date(CA_START)?);
        *validity = sequence(&[yasna::construct_der(|writer| writer.write_utctime(&start)), end]);
        self.seal(parts).map(Some)
    }

    /// Returns the CA's private key. Write it only to files with mode 0600.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// Whether the first certificate in `cert_pem` names this CA as its issuer. The signature isn't verified.
    pub fn is_issuer_of(&self, cert_pem: &str) -> bool {
        let chain = certificates(cert_pem).unwrap_or_default();
        let first = chain.first().map(|der| X509Certificate::from_der(der));
        matches!(first, Some(Ok((_, certificate))) if certificate.issuer().as_raw() == self.name)
    }

    /// Generates a key and issues a certificate for it.
    ///
    /// # Errors
    /// When a name is neither a DNS name nor an address, or signing fails.
    pub fn issue(
        &self,
        request: &CertificateRequest,
        when: impl Into<Issuance>,
    ) -> Result<Identity, TlsError> {
        let when = when.into();
        let key = generate_key()?;
        let params = end_params(request, when.now)?;
        let subject = Subject::new(&request.common_name, &request.organizations);
        let cert_pem = self.certify(params, &subject, &key, when)?;
        Ok(Identity {
            cert_pem,
            key_pem: key.serialize_pem(),
        })
    }

    /// Issues a certificate for the subject, the names and the key of `request`.
    /// It expires no later than the CA.
    ///
    /// # Errors
    /// When the CA has expired, or signing fails.
    pub fn sign(
        &self,
        request: &SigningRequest,
        terms: Terms,
        when: impl Into<Issuance>,
    ) -> Result<String, TlsError> {
        let when = when.into();
        let now = when.now;
        let left = self.expires_at.duration_since(now);
        if !left.is_positive() {
            return Err(TlsError::CaExpired);
        }
        let mut params = CertificateParams::default();
        for name in &request.alt_names {
            params.subject_alt_names.push(name.to_rcgen()?);
        }
        params.is_ca = IsCa::ExplicitNoCa;
        if terms.digital_signature {
            params.key_usages.push(KeyUsagePurpose::DigitalSignature);
        }
        if terms.key_encipherment {
            params.key_usages.push(KeyUsagePurpose::KeyEncipherment);
        }
        params.extended_key_usages = extended(terms.usage);
        set_validity(&mut params, now, signed(terms.validity).min(left))?;
        self.certify(params, &request.subject, &request.key, when)
    }

    /// Signs a certificate. rcgen keeps only one value for each attribute type, so this replaces the issuer
    /// and the subject in the certificate that rcgen builds, and signs it again.
    fn certify(
        &self,
        mut params: CertificateParams,
        subject: &Subject,
        key: &impl PublicKeyData,
        when: Issuance,
    ) -> Result<String, TlsError> {
        params.not_before = date(when.valid_from(self.valid_from)?)?;
        params.serial_number = Some(super::serial::new(key.der_bytes(), when.issued_at()).into());
        // RFC 5280, section 4.2.1.1 requires it, and so do strict verifiers such as Python 3.13.
        params.use_authority_key_identifier_extension = true;
        let draft = params.signed_by(key, &self.issuer)?;
        let mut parts = Parts::parse(draft.der()).ok_or_else(|| unreadable("the draft isn't DER"))?;
        parts.fields[ISSUER].clone_from(&self.name);
        parts.fields[SUBJECT] = subject.to_der();
        self.seal(parts)
    }

    fn seal(&self, mut parts: Parts) -> Result<String, TlsError> {
        let signature = self.issuer.key().sign(&parts.message())?;
        parts.set_signature(&signature);
        Ok(encode("CERTIFICATE", parts.into_der()))
    }
}

/// Creates a self-signed certificate for a server with these DNS names and addresses.
///
/// # Errors
/// When a name is neither a DNS name nor an address, or signing fails.
pub fn self_signed(request: &CertificateRequest, now: Timestamp) -> Result<Identity, TlsError> {
    let key = generate_key()?;
    let params = end_params(request, now)?;
    Ok(Identity {
        cert_pem: params.self_signed(&key)?.pem(),
        key_pem: key.serialize_pem(),
    })
}

/// Whether the first certificate in `cert_pem` should be reissued because strict verifiers refuse it: a CA
/// has issued it without an authority key identifier, which stored certificates may lack.
pub fn is_outdated(cert_pem: &str) -> bool {
    let chain = certificates(cert_pem).unwrap_or_default();
    let Some(Ok((_, certificate))) = chain.first().map(|der| X509Certificate::from_der(der)) else {
        return false;
    };
    let mut extensions = certificate
        .iter_extensions()
        .map(|found| found.parsed_extension());
    certificate.issuer() != certificate.subject()
        && !extensions.any(|found| matches!(found, ParsedExtension::AuthorityKeyIdentifier(_)))
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CertificateAuthority { .. }")
    }
}

fn ca_params(common_name: &str, now: Timestamp) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(common_name, &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    params.not_before = date(now.checked_sub(BACKDATING)?.min(CA_START))?;
    params.not_after = date(now.max(EARLIEST_PRESENT).checked_add(CA_VALIDITY)?)?;
    Ok(params)
}

fn end_params(request: &CertificateRequest, now: Timestamp) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(request.subject_alt_names.clone())?;
    params.distinguished_name = subject(&request.common_name, &request.organizations);
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = extended(request.usage);
    set_validity(&mut params, now, signed(request.validity))?;
    Ok(params)
}

fn unreadable(error: impl std::fmt::Display) -> TlsError {
    TlsError::Pem(format!("certificate: {error}"))
}

fn signed(duration: Duration) -> SignedDuration {
    SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX)
}

fn subject(common_name: &str, organizations: &[String]) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    // rcgen keeps only one organization, which is enough for a self-signed certificate.
    if let Some(first) = organizations.first() {
        name.push(DnType::OrganizationName, first.clone());
    }
    name.push(DnType::CommonName, common_name);
    name
}

fn extended(usage: Usage) -> Vec<ExtendedKeyUsagePurpose> {
    match usage {
        Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
        Usage::Peer => vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ],
    }
}

fn set_validity(
    params: &mut CertificateParams,
    now: Timestamp,
    validity: SignedDuration,
) -> Result<(), TlsError> {
    params.not_before = date(now.checked_sub(BACKDATING)?)?;
    params.not_after = date(now.checked_add(validity)?)?;
    Ok(())
}

fn date(at: Timestamp) -> Result<time::OffsetDateTime, TlsError> {
    time::OffsetDateTime::from_unix_timestamp(at.as_second())
        .map_err(|error| TlsError::Pem(format!("certificate date: {error}")))
}
