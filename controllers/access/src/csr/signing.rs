//! Signs approved CSRs for the built-in signers.
//! Source: `pkg/controller/certificates/signer/signer.go` (1.36).

use super::signer::{DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, Signer, usages};
use super::status;
use crate::config::SigningConfig;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::Key;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kuberules::certificates::{REVOCATIONS, RevokedCertificates};
use std::time::Duration;
use trireme_tls::{CertificateAuthority, Issuance, Terms, TlsError, Usage};

/// The shortest validity that a CSR may request.
const MIN_VALIDITY: Duration = Duration::from_secs(600);
/// A certificate is valid from this long before its issue.
const BACKDATING: Duration = Duration::from_secs(300);
/// From this validity on, the backdating counts as a part of it. Source: `PermissiveSigningPolicy` (1.36).
const LONG_VALIDITY: Duration = Duration::from_hours(8);

/// Issues the certificate, or marks the CSR as failed if its signer rejects it.
///
/// # Errors
/// Fails if the CA can't sign. That isn't the requester's fault, so the CSR isn't marked as failed.
pub fn plan(
    request: &CertificateSigningRequest,
    ca: &CertificateAuthority,
    max_validity: Duration,
    revoked: &RevokedCertificates,
    now: Timestamp,
) -> Result<Plan, TlsError> {
    let Some(signer) = Signer::from_spec(&request.spec).filter(|_| status::awaits_signature(request)) else {
        return Ok(Plan::nothing());
    };
    let updated = match signer.check(&request.spec) {
        Ok(content) => {
            let user = content.subject.common_name();
            let when = Issuance {
                revoked_until: user.and_then(|user| revoked.users.get(user).copied()),
                ..now.into()
            };
            let certificate = ca.sign(&content, terms(signer, &request.spec, max_validity), when)?;
            let mut issued = request.clone();
            issued.status.get_or_insert_default().certificate = Some(ByteString(certificate.into_bytes()));
            issued
        }
        Err(error) => {
            let reason = "SignerValidationFailure";
            status::with_condition(request, "Failed", reason, &error.to_string(), now)
        }
    };
    Ok(vec![Action::update_status(&updated)].into())
}

fn terms(signer: Signer, spec: &CertificateSigningRequestSpec, max_validity: Duration) -> Terms {
    let usages = usages(spec);
    let asked = spec
        .expiration_seconds
        .map(|seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)));
    let validity = asked.map_or(max_validity, |asked| asked.max(MIN_VALIDITY).min(max_validity));
    Terms {
        usage: match signer {
            Signer::Client | Signer::KubeletClient => Usage::Client,
            Signer::KubeletServing => Usage::Server,
        },
        digital_signature: usages.contains(DIGITAL_SIGNATURE),
        key_encipherment: usages.contains(KEY_ENCIPHERMENT),
        validity: if validity < LONG_VALIDITY {
            validity
        } else {
            validity - BACKDATING
        },
    }
}

pub struct CsrSigningController {
    requests: Cache<CertificateSigningRequest>,
    ca: CertificateAuthority,
    max_validity: Duration,
}

impl CsrSigningController {
    /// # Errors
    /// Fails if the CA's certificate or key is invalid.
    pub fn new(informers: &Informers, config: &SigningConfig) -> Result<Self, TlsError> {
        Ok(Self {
            ca: CertificateAuthority::from_pem(&config.cert_pem, &config.key_pem)?,
            requests: informers.cache(),
            max_validity: config.duration,
        })
    }
}

impl Controller for CsrSigningController {
    fn name(&self) -> &'static str {
        "certificatesigningrequest-signing-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.requests);
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let Some(request) = self
                .requests
                .get(key)
                .filter(|request| status::awaits_signature(request))
            else {
                return Ok(Plan::nothing());
            };
            let revoked = revocations(&context.client).await?;
            Ok(plan(
                &request,
                &self.ca,
                self.max_validity,
                &revoked,
                context.now,
            )?)
        })
    }
}

/// Reads the revocations. One that a wrong clock has dated in the future would cover a new certificate too.
async fn revocations(client: &kube::Client) -> Result<RevokedCertificates, kube::Error> {
    let maps = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
    let map = match maps.get_opt(REVOCATIONS).await {
        // Upstream's roles don't allow this, and its API server revokes nothing.
        Err(kube::Error::Api(status)) if status.code == 403 => None,
        map => map?,
    };
    Ok(map
        .as_ref()
        .and_then(RevokedCertificates::from_config_map)
        .unwrap_or_default())
}
