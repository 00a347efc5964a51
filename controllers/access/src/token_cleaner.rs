//! Token cleaner: deletes bootstrap tokens that have expired.
//! Source: `pkg/controller/bootstrap/tokencleaner.go` (1.36).
//!
//! Unlike upstream, it waits a while with a token that is long overdue, because the clock may be wrong.

use controllers_runtime::action::{Action, Plan, time_left};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use std::sync::{Mutex, PoisonError};

/// The type of the Secrets that hold bootstrap tokens.
pub const TYPE: &str = "bootstrap.kubernetes.io/token";
/// A token that is overdue by this much stays for as long again. API servers refuse it meanwhile.
const CLOCK_GRACE_PERIOD: SignedDuration = SignedDuration::from_mins(15);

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

/// `steady_for` is how long the clock has run without a leap, as far as that is known.
pub fn plan(secret: &Secret, now: Timestamp, steady_for: SignedDuration) -> Plan {
    let Some(expiry) = expiry(secret).filter(|_| secret.type_.as_deref() == Some(TYPE)) else {
        return Plan::nothing();
    };
    let was_valid = secret.metadata.created_at() < expiry;
    let wait = if was_valid && now.duration_since(expiry) > CLOCK_GRACE_PERIOD {
        CLOCK_GRACE_PERIOD - steady_for
    } else {
        expiry.duration_since(now)
    };
    match time_left(wait) {
        Some(left) => Plan::wait(left),
        None => vec![Action::delete_seen(secret)].into(),
    }
}

pub struct TokenCleaner {
    secrets: Cache<Secret>,
    /// The first and the last of a series of readings of the clock that lie close together.
    readings: Mutex<Option<(Timestamp, Timestamp)>>,
}

impl TokenCleaner {
    pub fn new(informers: &Informers) -> Self {
        Self {
            secrets: informers.selected(&format!("type={TYPE}")),
            readings: Mutex::default(),
        }
    }

    fn steady_for(&self, now: Timestamp) -> SignedDuration {
        let mut readings = self.readings.lock().unwrap_or_else(PoisonError::into_inner);
        let series = readings.filter(|(_, last)| now.duration_since(*last).abs() <= CLOCK_GRACE_PERIOD * 2);
        let first = series.map_or(now, |(first, _)| first);
        *readings = Some((first, now));
        now.duration_since(first)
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
            .map(|secret| plan(&secret, context.now, self.steady_for(context.now)))
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::{CLOCK_GRACE_PERIOD, SignedDuration, plan};
    use controllers_runtime::testing::{ago, now, object, story};
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::Secret;
    use serde_json::json;
    use std::time::Duration;

    #[test]
    fn tokens_go_when_they_expire() {
        let token = |expiration: &str| {
            let data = ByteString(expiration.as_bytes().to_vec());
            object::<Secret>(
                json!({"metadata": {"name": "t", "namespace": "kube-system", "creationTimestamp": ago(60)},
                "type": "bootstrap.kubernetes.io/token", "data": {"expiration": data}}),
            )
        };
        assert_eq!(
            plan(&token(&ago(-5)), now(), SignedDuration::ZERO).requeue_after,
            Some(Duration::from_secs(5))
        );
        assert_eq!(
            story(&plan(&token(&ago(0)), now(), SignedDuration::ZERO)),
            ["delete Secret kube-system/t"]
        );
        let next_year = now() + SignedDuration::from_hours(24 * 365);
        let deletes = |expiration, steady_for| {
            !plan(&token(&ago(expiration)), next_year, steady_for)
                .actions
                .is_empty()
        };
        assert!(!deletes(-5, SignedDuration::ZERO), "the clock may be wrong");
        assert!(deletes(-5, CLOCK_GRACE_PERIOD));
        assert!(deletes(90, SignedDuration::ZERO), "it was never valid");
    }
}
