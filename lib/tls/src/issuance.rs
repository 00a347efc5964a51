//! The dates of a new certificate. The clock that gives them may be wrong, and the certificate outlives that.
//!
//! So certificates can start with their CA instead of at the present time. They state their time of issue in
//! the serial number.

use jiff::{SignedDuration, Timestamp};

/// Every certificate is backdated by at least this much, so that machines whose clocks are behind accept it.
pub const BACKDATING: SignedDuration = SignedDuration::from_mins(5);

/// When the validity of a certificate starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Just before its issue. A kubelet needs that, because it renews after a share of the whole period.
    Recent,
    /// With that of its CA, so that it still works after a clock that was ahead is corrected.
    WithIssuer,
}

/// How a certificate is dated. A plain time converts to a [recent](Start::Recent) start.
#[derive(Debug, Clone, Copy)]
pub struct Issuance {
    pub now: Timestamp,
    pub start: Start,
    /// The time until which the holder's certificates are revoked. It is in the future if a clock was wrong.
    pub revoked_until: Option<Timestamp>,
}

impl From<Timestamp> for Issuance {
    fn from(now: Timestamp) -> Self {
        Self {
            now,
            start: Start::Recent,
            revoked_until: None,
        }
    }
}

impl Issuance {
    /// Returns the time of issue that the certificate states. It follows the revocation, whatever the clock says.
    pub(super) fn issued_at(self) -> Timestamp {
        let after = self
            .revoked_until
            .and_then(|until| until.checked_add(SignedDuration::from_nanos(1)).ok());
        after.map_or(self.now, |after| after.max(self.now))
    }

    pub(super) fn valid_from(self, start_of_issuer: Timestamp) -> Result<Timestamp, jiff::Error> {
        let recent = self.now.checked_sub(BACKDATING)?;
        Ok(match self.start {
            Start::Recent => recent,
            Start::WithIssuer => recent.min(start_of_issuer),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Issuance, Start};
    use crate::{CertificateAuthority, CertificateRequest, PeerIdentity, Usage, peer_identity};
    use jiff::Timestamp;
    use std::time::Duration;

    fn year(year: u16) -> Timestamp {
        format!("{year}-01-01T00:00:00Z").parse().unwrap()
    }

    fn read(text: &str) -> PeerIdentity {
        peer_identity(pem::parse(text).unwrap().contents()).unwrap()
    }

    fn issue(issuance: Issuance) -> PeerIdentity {
        let request = CertificateRequest {
            common_name: "ann".to_owned(),
            organizations: Vec::new(),
            subject_alt_names: Vec::new(),
            usage: Usage::Client,
            validity: Duration::from_secs(3600),
        };
        let authority = CertificateAuthority::generate("test", issuance.now).unwrap();
        read(&authority.issue(&request, issuance).unwrap().cert_pem)
    }

    #[test]
    fn an_authority_is_valid_today_whatever_the_clock_said() {
        for clock in [1970, 2027, 2040].map(year) {
            let authority = CertificateAuthority::generate("test", clock).unwrap();
            let made = read(authority.cert_pem());
            assert!(made.is_valid_at(clock) && made.is_valid_at(year(2027)), "{clock}");
            assert_eq!([made.issued_at, authority.created_at()], [clock; 2]);
        }
    }

    #[test]
    fn a_certificate_that_starts_with_its_issuer_outlasts_the_correction_of_the_clock() {
        let ahead = Issuance::from(year(2040));
        assert!(!issue(ahead).is_valid_at(year(2027)));
        let backdated = issue(Issuance {
            start: Start::WithIssuer,
            ..ahead
        });
        assert!(backdated.is_valid_at(year(2027)));
        assert_eq!(backdated.issued_at, year(2040));
    }

    #[test]
    fn a_certificate_is_issued_after_a_revocation_from_the_future() {
        let after = |revoked| {
            issue(Issuance {
                revoked_until: Some(year(revoked)),
                ..year(2027).into()
            })
        };
        assert_eq!(after(2026).issued_at, year(2027));
        assert!(after(2028).issued_at > year(2028) && after(2028).is_valid_at(year(2027)));
    }
}
