//! Renews certificates before they expire. Components reload the files when they change.

use crate::setup::write_kubeconfig;
use jiff::{SignedDuration, Timestamp};
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep, timeout};
use trireme_config::flags::Server;
use trireme_config::machine::admin_conf;
use trireme_config::pki::Pki;

/// Interval between checks of the certificates. It is shorter if certificates are valid for a few
/// minutes only.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Between checks, the clock is read this often. A step of at least `CLOCK_STEP` causes a check at once.
const CLOCK_INTERVAL: Duration = Duration::from_secs(2);
const CLOCK_STEP: SignedDuration = SignedDuration::from_mins(1);
/// A warning is logged for a certificate that expires within this time, because it should have
/// been renewed already.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_hours(30 * 24);
/// Interval between warnings.
const WARNING_INTERVAL: Duration = Duration::from_hours(24);

/// Renews certificates until dropped.
pub async fn renew(env: &Env, server: &Server) {
    let pki = Pki::new(&server.keys.pki);
    let interval = CHECK_INTERVAL.min(server.certificate_validity / 6);
    let mut warned: Option<Instant> = None;
    loop {
        let now = env.clock.now();
        renew_due(server, now);
        if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            for (name, end) in ending(&pki, now) {
                warned = Some(Instant::now());
                tracing::warn!(certificate = name, %end, "a certificate expires soon and isn't renewed");
            }
        }
        let _elapsed = timeout(interval, clock_is_set(env, now)).await;
    }
}

/// Completes when the clock makes a step. `last` is its last reading.
async fn clock_is_set(env: &Env, mut last: Timestamp) {
    loop {
        sleep(CLOCK_INTERVAL).await;
        let now = env.clock.now();
        if now.duration_since(last).abs() >= CLOCK_STEP {
            return;
        }
        last = now;
    }
}

/// Renews the certificates that need it now. A failure is only logged.
pub fn renew_due(server: &Server, now: Timestamp) {
    let pki = Pki::new(&server.keys.pki).with_validity(server.certificate_validity);
    let holders = server.holders();
    // Without the CA keys, nothing can be renewed here; the administrator provides the certificates.
    if pki.can_issue(holders) {
        let renewed = server
            .names()
            .and_then(|names| pki.renew(holders, &names, &server.all_endpoints(), now));
        match renewed {
            Ok(issued) if issued.is_empty() => {}
            Ok(issued) => {
                tracing::info!(?issued, "renewed the certificates");
                if admin_conf(&server.keys.pki).exists()
                    && let Err(error) = write_kubeconfig(&server.keys.pki, server)
                {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "failed to renew the administrator's kubeconfig"
                    );
                }
            }
            Err(error) => tracing::warn!(error = format!("{error:#}"), "failed to renew certificates"),
        }
    }
}

/// Returns the certificates that expire soon. Short-lived certificates are left out.
fn ending(pki: &Pki, now: Timestamp) -> Vec<(&'static str, Timestamp)> {
    let soon = now + EXPIRY_WARNING_PERIOD;
    let mut ends = [pki.ends(), pki.authorities()].concat();
    ends.retain(|end| end.until < soon && end.lifetime > EXPIRY_WARNING_PERIOD * 3);
    ends.into_iter().map(|end| (end.name, end.until)).collect()
}
