//! Bootstrap signer: signs the kubeconfig in the ConfigMap `kube-public/cluster-info` with each bootstrap
//! token. With that signature, `kubeadm join` can trust the ConfigMap before it knows the cluster's CA.
//! Source: `pkg/controller/bootstrap/bootstrapsigner.go`, `cluster-bootstrap/token/jws` (1.36).

use crate::token_cleaner::{TYPE, expiry};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use controllers_runtime::action::{Action, Plan, time_left};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use sha2::Sha256;
use std::sync::Arc;

const NAMESPACE: &str = "kube-public";
const NAME: &str = "cluster-info";
/// The key of a signature is this prefix and the token's id.
const SIGNATURE_PREFIX: &str = "jws-kubeconfig-";

/// `secrets` are the bootstrap tokens in `kube-system`.
pub fn plan(info: &ConfigMap, secrets: &[Arc<Secret>], now: Timestamp) -> Plan {
    let mut plan = Plan::nothing();
    let Some(kubeconfig) = info.data.as_ref().and_then(|data| data.get("kubeconfig")) else {
        return plan;
    };
    let mut signed = info.clone();
    let data = signed.data.get_or_insert_default();
    data.retain(|key, _| !key.starts_with(SIGNATURE_PREFIX));
    for secret in secrets {
        let Some((id, key)) = signing_token(secret) else {
            continue;
        };
        if let Some(expiry) = expiry(secret) {
            let Some(left) = time_left(expiry.duration_since(now)) else {
                continue;
            };
            plan.schedule_requeue(left);
        }
        data.insert(format!("{SIGNATURE_PREFIX}{id}"), signature(kubeconfig, id, key));
    }
    if signed != *info {
        plan.push(Action::update(&signed));
    }
    plan
}

/// The id and the secret part of a token that may sign.
fn signing_token(secret: &Secret) -> Option<(&str, &[u8])> {
    let field = |name: &str| Some(secret.data.as_ref()?.get(name)?.0.as_slice());
    let id = secret.metadata.name().strip_prefix("bootstrap-token-")?;
    let is_valid = id.len() == 6
        && id
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        && field("token-id")? == id.as_bytes()
        && field("usage-bootstrap-signing")? == b"true";
    let key = field("token-secret")?;
    (is_valid && !key.is_empty()).then_some((id, key))
}

/// A JSON Web Signature with detached content (RFC 7515, appendix F).
/// Clients compute it too and compare the text.
fn signature(content: &str, id: &str, key: &[u8]) -> String {
    let header = BASE64_URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"HS256","kid":"{id}"}}"#));
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.update(format!("{header}.{}", BASE64_URL_SAFE_NO_PAD.encode(content)).as_bytes());
    format!(
        "{header}..{}",
        BASE64_URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes())
    )
}

pub struct BootstrapSigner {
    maps: Cache<ConfigMap>,
    secrets: Cache<Secret>,
}

impl BootstrapSigner {
    pub fn new(informers: &Informers) -> Self {
        Self {
            maps: informers.selected(&format!("metadata.name={NAME}")),
            secrets: informers.selected(&format!("type={TYPE}")),
        }
    }
}

impl Controller for BootstrapSigner {
    fn name(&self) -> &'static str {
        "bootstrap-signer-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.related(&self.maps, |_| [Key::new(NAMESPACE, NAME)]);
        watches.related(&self.secrets, |_| [Key::new(NAMESPACE, NAME)]);
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        self.maps
            .get(key)
            .map(|info| plan(&info, &self.secrets.list_namespace("kube-system"), context.now))
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::plan;
    use controllers_runtime::action::Action;
    use controllers_runtime::testing::{ago, merged, now, object};
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::{ConfigMap, Secret};
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn bytes(text: &str) -> ByteString {
        ByteString(text.as_bytes().to_vec())
    }

    fn token(id: &str, over: Value) -> Arc<Secret> {
        let data = json!({"token-id": bytes(id), "token-secret": bytes("0123456789abcdef"),
            "usage-bootstrap-signing": bytes("true")});
        object(json!({"metadata": {"name": format!("bootstrap-token-{id}")}, "data": merged(data, over)}))
    }

    #[test]
    fn only_valid_signing_tokens_have_a_signature() {
        let info = object::<ConfigMap>(
            json!({"data": {"kubeconfig": "kind: Config", "jws-kubeconfig-gone00": "x"}}),
        );
        let tokens = [
            token("abcdef", json!({"expiration": bytes(&ago(-5))})),
            token("old000", json!({"expiration": bytes(&ago(0))})),
            token("auth00", json!({"usage-bootstrap-signing": null})),
            token("other0", json!({"token-id": bytes("abcdef")})),
            token("empty0", json!({"token-secret": ""})),
            token("short", json!({})),
        ];
        let first = plan(&info, &tokens, now());
        let Action::Update(body) = &first.actions[0] else {
            panic!("an update")
        };
        let signature =
            "eyJhbGciOiJIUzI1NiIsImtpZCI6ImFiY2RlZiJ9..5IxTJZuUi-RG4VduNRNzZYa2uID5-Tra1OrvgeNVHM4";
        assert_eq!(
            body.value["data"],
            json!({"kubeconfig": "kind: Config", "jws-kubeconfig-abcdef": signature})
        );
        assert_eq!(first.requeue_after.map(|wait| wait.as_secs()), Some(5));
        assert!(
            plan(&object::<ConfigMap>((*body.value).clone()), &tokens, now())
                .actions
                .is_empty()
        );
    }
}
