//! Counts the issued certificates whose request names a duration, and those that have got it
//! (`pkg/registry/certificates/certificates/storage/metrics.go`, 1.36).

use apiserver_core::Resource;
use base64::Engine as _;
use jsontree::Value;
use kubeview::View;
use kubeview::certificates_v1::CertificateSigningRequest;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use support::metrics::{Exposition, Labels};
use x509_parser::pem::parse_x509_pem;

/// The signers that have their own series.
const SIGNERS: [&str; 4] = [
    "kubernetes.io/kube-apiserver-client",
    "kubernetes.io/kube-apiserver-client-kubelet",
    "kubernetes.io/kubelet-serving",
    "kubernetes.io/legacy-unknown",
];
/// A duration is honored if it is off by less than this and a twentieth, because signers backdate.
const BACKDATING_SECONDS: i64 = 300;

/// A certificate that is issued for a request with a duration.
#[derive(Clone, Copy)]
pub(crate) struct Issuance {
    signer: &'static str,
    is_honored: bool,
}

impl Issuance {
    /// Returns `None` unless the update adds the certificate to such a request.
    pub(crate) fn from_update(resource: &Resource, new: &Value, old: &Value) -> Option<Self> {
        if resource.custom || resource.kind != "CertificateSigningRequest" {
            return None;
        }
        let [new, old] = [new, old].map(CertificateSigningRequest::new);
        let certificate = new.status().certificate();
        if certificate.is_empty() || !old.status().certificate().is_empty() {
            return None;
        }
        let wanted = old.spec().expiration_seconds()?;
        let signer = SIGNERS
            .into_iter()
            .find(|&known| known == old.spec().signer_name());
        let is_close = |seconds: i64| (seconds - wanted).abs() < BACKDATING_SECONDS + wanted / 20;
        Some(Self {
            signer: signer.unwrap_or("other"),
            is_honored: valid_seconds(certificate).is_some_and(is_close),
        })
    }
}

fn valid_seconds(encoded: &str) -> Option<i64> {
    let text = base64::engine::general_purpose::STANDARD.decode(encoded).ok()?;
    let (_, block) = parse_x509_pem(&text).ok()?;
    let certificate = block.parse_x509().ok()?;
    let validity = certificate.validity();
    Some(validity.not_after.timestamp() - validity.not_before.timestamp())
}

/// The numbers of honored and of all issuances, by signer.
#[derive(Default)]
pub(crate) struct IssuanceCounts(Mutex<BTreeMap<&'static str, [u64; 2]>>);

impl IssuanceCounts {
    pub(crate) fn add(&self, issuance: Issuance) {
        let mut counts = self.0.lock();
        let [honored, requested] = counts.entry(issuance.signer).or_default();
        *honored += u64::from(issuance.is_honored);
        *requested += 1;
    }

    pub(crate) fn write(&self, all: &mut Exposition) {
        for (signer, counts) in self.0.lock().iter() {
            let labels = Labels::new(&[("signerName", signer)]);
            for (which, count) in ["honored", "requested"].into_iter().zip(counts) {
                let name = format!("apiserver_certificates_registry_csr_{which}_duration_total");
                all.counter(&name, &labels, *count);
            }
        }
    }
}
