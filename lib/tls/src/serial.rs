//! Serial numbers. Those of our certificates begin with the time of issue, which the backdated validity
//! period doesn't show. A revocation needs that time to tell a holder's old certificates from one that is
//! issued right afterwards.

use jiff::Timestamp;
use x509_parser::prelude::X509Certificate;

/// The longest serial number that RFC 5280 allows.
const BYTES: usize = 20;

/// Returns the time in nanoseconds, followed by a part of the public key's hash.
pub(super) fn new(public_key: &[u8], now: Timestamp) -> Vec<u8> {
    let time = i64::try_from(now.as_nanosecond()).unwrap_or(i64::MAX).max(0);
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, public_key);
    let bytes = time
        .to_be_bytes()
        .into_iter()
        .chain(hash.as_ref().iter().copied());
    bytes.take(BYTES).collect()
}

/// Returns when a certificate was issued. If its serial number doesn't tell, that is the start of its
/// validity.
pub(super) fn issued_at(certificate: &X509Certificate<'_>) -> Timestamp {
    let from =
        Timestamp::from_second(certificate.validity().not_before.timestamp()).unwrap_or(Timestamp::MIN);
    stated_time(certificate).unwrap_or(from)
}

/// Returns the time in a serial number of ours. The hash of the key shows that it is one.
fn stated_time(certificate: &X509Certificate<'_>) -> Option<Timestamp> {
    // DER drops the leading zeros of a time near 1970.
    let raw = certificate.raw_serial();
    let mut serial = [0; BYTES];
    serial[BYTES.checked_sub(raw.len())?..].copy_from_slice(raw);
    let time = Timestamp::from_nanosecond(i64::from_be_bytes(*serial.first_chunk()?).into()).ok()?;
    (new(&certificate.public_key().subject_public_key.data, time) == serial).then_some(time)
}

#[cfg(test)]
mod tests {
    use crate::{CertificateAuthority, CertificateRequest, Usage, peer_identity, self_signed};
    use jiff::Timestamp;
    use std::time::Duration;

    #[test]
    fn only_certificates_of_our_authorities_say_when_they_were_issued() {
        let now: Timestamp = "2026-05-06T07:08:09.123456789Z".parse().unwrap();
        let request = CertificateRequest {
            common_name: "ann".to_owned(),
            organizations: Vec::new(),
            subject_alt_names: Vec::new(),
            usage: Usage::Client,
            validity: Duration::from_secs(3600),
        };
        let authority = CertificateAuthority::generate("test", now).unwrap();
        let read = |text: &str| peer_identity(pem::parse(text).unwrap().contents()).unwrap();
        let [first, second] = [(); 2].map(|()| read(&authority.issue(&request, now).unwrap().cert_pem));
        assert_eq!(first.issued_at, now);
        assert_ne!(first.serial, second.serial);
        let other = read(&self_signed(&request, now).unwrap().cert_pem);
        assert_eq!(other.issued_at.to_string(), "2026-05-06T07:03:09Z");
    }
}
