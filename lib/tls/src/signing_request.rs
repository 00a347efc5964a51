//! A PKCS#10 certificate signing request. It is parsed once, and only the values that are kept here go into a
//! certificate.

use super::subject::Subject;
use rcgen::string::Ia5String;
use rcgen::{SanType, SubjectPublicKeyInfo};
use std::net::IpAddr;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer as _;

/// Why a certificate signing request can't be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SigningRequestError {
    #[error("the request isn't a PEM block with a certificate request")]
    Malformed,
    #[error("the signature of the request is invalid, or its algorithm isn't supported")]
    Signature,
    #[error("the type of the public key isn't supported")]
    Key,
    #[error("an attribute of the subject can't be read")]
    Subject,
    #[error("the subject has more than one common name")]
    RepeatedCommonName,
    #[error("a requested extension can't be read")]
    Extension,
}

/// A subject alternative name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AltName {
    Dns(String),
    Ip(IpAddr),
    Email(String),
    Uri(String),
}

/// A signing request whose signature has been verified.
#[derive(Debug)]
pub struct SigningRequest {
    pub subject: Subject,
    pub alt_names: Vec<AltName>,
    pub(super) key: SubjectPublicKeyInfo,
}

impl SigningRequest {
    /// Reads the first PEM block. Only the subject, the key and the supported alternative names are kept, as
    /// in Kubernetes' signer.
    ///
    /// # Errors
    /// When the request is malformed or ambiguous, or its signature is invalid.
    pub fn parse(pem: &[u8]) -> Result<Self, SigningRequestError> {
        let (_, block) = parse_x509_pem(pem).map_err(|_| SigningRequestError::Malformed)?;
        let Ok(([], request)) = X509CertificationRequest::from_der(&block.contents) else {
            return Err(SigningRequestError::Malformed);
        };
        request
            .verify_signature()
            .map_err(|_| SigningRequestError::Signature)?;
        let info = &request.certification_request_info;
        let subject = Subject::read(&info.subject).ok_or(SigningRequestError::Subject)?;
        if subject.repeats_common_name() {
            return Err(SigningRequestError::RepeatedCommonName);
        }
        let mut alt_names = Vec::new();
        for extension in request.requested_extensions().into_iter().flatten() {
            match extension {
                ParsedExtension::SubjectAlternativeName(names) => {
                    for name in &names.general_names {
                        alt_names.extend(AltName::read(name)?);
                    }
                }
                ParsedExtension::ParseError { .. } => return Err(SigningRequestError::Extension),
                _ => {}
            }
        }
        let key =
            SubjectPublicKeyInfo::from_der(info.subject_pki.raw).map_err(|_| SigningRequestError::Key)?;
        Ok(Self {
            subject,
            alt_names,
            key,
        })
    }
}

impl AltName {
    fn read(name: &GeneralName<'_>) -> Result<Option<Self>, SigningRequestError> {
        let name = match name {
            GeneralName::DNSName(name) => Self::Dns((*name).to_owned()),
            GeneralName::RFC822Name(name) => Self::Email((*name).to_owned()),
            GeneralName::URI(name) => Self::Uri((*name).to_owned()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let v6 = <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
                // An IPv4-mapped IPv6 address counts as the IPv4 address, as in Go.
                Self::Ip(
                    v4.or(v6)
                        .map_err(|_| SigningRequestError::Extension)?
                        .to_canonical(),
                )
            }
            GeneralName::Invalid(..) => return Err(SigningRequestError::Extension),
            _ => return Ok(None),
        };
        name.to_rcgen().map_err(|_| SigningRequestError::Extension)?;
        Ok(Some(name))
    }

    pub(super) fn to_rcgen(&self) -> Result<SanType, rcgen::Error> {
        Ok(match self {
            Self::Dns(name) => SanType::DnsName(Ia5String::try_from(name.as_str())?),
            Self::Ip(address) => SanType::IpAddress(*address),
            Self::Email(name) => SanType::Rfc822Name(Ia5String::try_from(name.as_str())?),
            Self::Uri(name) => SanType::URI(Ia5String::try_from(name.as_str())?),
        })
    }
}
