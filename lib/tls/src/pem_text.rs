//! Reads and writes certificates and keys in PEM.

use super::{Identity, TlsError};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// Parses all certificates in a PEM text.
pub fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, rustls_pki_types::pem::Error> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect()
}

/// Parses a certificate chain and its private key.
pub fn parse(
    identity: &Identity,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let chain =
        certificates(&identity.cert_pem).map_err(|error| TlsError::Pem(format!("certificate: {error}")))?;
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())
        // The parser's error is dropped, because it may quote the private key.
        .map_err(|_| TlsError::Pem("private key: not a PEM key".to_owned()))?;
    Ok((chain, key))
}

pub fn encode(label: &str, der: Vec<u8>) -> String {
    let format = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new(label, der), format)
}

/// Converts an EC key from PKCS#8 to SEC1 (RFC 5915). Returns `None` for any other key.
pub fn to_sec1(key_pem: &str) -> Option<String> {
    let block = pem::parse(key_pem)
        .ok()
        .filter(|block| block.tag() == "PRIVATE KEY")?;
    let fields = |der: &[u8]| {
        yasna::parse_der(der, |reader| reader.collect_sequence_of(|field| field.read_der())).ok()
    };
    let info = fields(block.contents())?;
    // Only the algorithm of an EC key has an OID as its parameter.
    let curve = yasna::parse_der(fields(info.get(1)?)?.get(1)?, |reader| reader.read_oid()).ok()?;
    let mut key = fields(&yasna::parse_der(info.get(2)?, |reader| reader.read_bytes()).ok()?)?;
    // In SEC1 the curve follows the version and the private key.
    let curve = yasna::construct_der(|writer| {
        writer.write_tagged(yasna::Tag::context(0), |writer| writer.write_oid(&curve))
    });
    if !key.get(2..)?.contains(&curve) {
        key.insert(2, curve);
    }
    let der = yasna::construct_der(|writer| {
        writer.write_sequence(|writer| key.iter().for_each(|field| writer.next().write_der(field)));
    });
    Some(encode("EC PRIVATE KEY", der))
}
