//! Probes the external authenticators. Certificates work without them, so administrators don't notice a failure.

use crate::authenticators::Authenticators;
use futures::future::{join, join_all};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a result is reused, so that a console that polls doesn't load an identity provider.
const TTL: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Probes {
    last: Mutex<Option<(Instant, Vec<String>)>>,
}

impl Probes {
    /// Returns a line for each authenticator that doesn't work.
    pub(super) async fn failures(&self, all: &Authenticators) -> Vec<String> {
        let mut last = self.last.lock().await;
        if let Some((_, failures)) = last.as_ref().filter(|(at, _)| at.elapsed() < TTL) {
            return failures.clone();
        }
        let issuers: Vec<_> = all.issuers.iter().map(|issuer| issuer.probe(TIMEOUT)).collect();
        let webhook = async { all.webhook.as_ref()?.probe(TIMEOUT).await.err() };
        let (issuers, webhook) = Box::pin(join(join_all(issuers), webhook)).await;
        let errors = issuers.into_iter().filter_map(Result::err);
        let mut failures: Vec<_> = errors.map(|error| format!("{error:#}")).collect();
        failures.extend(webhook.map(|error| format!("failed to call the token webhook: {error}")));
        *last = Some((Instant::now(), failures.clone()));
        failures
    }
}
