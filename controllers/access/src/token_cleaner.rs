//! Token cleaner: deletes bootstrap tokens that have expired.
//! Source: `pkg/controller/bootstrap/tokencleaner.go` (1.36).

use controllers_runtime::action::{Action, Plan, time_left};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;

/// The type of the Secrets that hold bootstrap tokens.
pub const TYPE: &str = "bootstrap.kubernetes.io/token";

/// When a token expires, or `None` if it never does.
/// A malformed expiration is in the past, as for the API server.
pub fn expiry(secret: &Secret) -> Option<Timestamp> {
    let text = secret
        .data
        .as_ref()?
        .get("expiration")
        .filter(|text| !text.0.is_empty())?;
    let time = std::str::from_utf8(&text.0)
        .ok()
        .and_then(|text| text.parse().ok());
    Some(time.unwrap_or(Timestamp::MIN))
}

pub fn plan(secret: &Secret, now: Timestamp) -> Plan {
    let Some(expiry) = expiry(secret).filter(|_| secret.type_.as_deref() == Some(TYPE)) else {
        return Plan::nothing();
    };
    match time_left(expiry.duration_since(now)) {
        Some(left) => Plan::wait(left),
        None => vec![Action::delete_seen(secret)].into(),
    }
}

pub struct TokenCleaner {
    secrets: Cache<Secret>,
}

impl TokenCleaner {
    pub fn new(informers: &Informers) -> Self {
        Self {
            secrets: informers.selected(&format!("type={TYPE}")),
        }
    }
}

impl Controller for TokenCleaner {
    fn name(&self) -> &'static str {
        "token-cleaner-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_where(&self.secrets, |secret| {
            secret.metadata.namespace() == "kube-system"
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        self.secrets
            .get(key)
            .map(|secret| plan(&secret, context.now))
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::plan;
    use controllers_runtime::testing::{ago, now, object, story};
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::Secret;
    use serde_json::json;
    use std::time::Duration;

    #[test]
    fn tokens_go_when_they_expire() {
        let token = |expiration: &str| {
            let data = ByteString(expiration.as_bytes().to_vec());
            object::<Secret>(json!({"metadata": {"name": "t", "namespace": "kube-system"},
                "type": "bootstrap.kubernetes.io/token", "data": {"expiration": data}}))
        };
        assert_eq!(
            plan(&token(&ago(-5)), now()).requeue_after,
            Some(Duration::from_secs(5))
        );
        assert_eq!(
            story(&plan(&token(&ago(0)), now())),
            ["delete Secret kube-system/t"]
        );
    }
}
