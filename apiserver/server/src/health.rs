//! `/healthz`, `/livez`, `/readyz` with their named checks.
//!
//! `/livez` fails if the store doesn't respond or the caches can't follow it. `/healthz` also fails until the
//! start-up objects exist, and while the audit log hangs. `/readyz` also fails while the caches for
//! authorization are filled, while the server stops, while a stored value is unreadable, while the objects
//! exceed this server's memory budget but not that of the others, and while its clock differs from theirs.
//!
//! The checks that the scheduler and the controllers have a leader don't affect the overall status. Their
//! failures show only at their own paths and in verbose output. Such a check fails on all API servers at
//! once, so load balancers would otherwise cut off the API that is needed for the repair.

mod indicators;
mod pages;

use crate::audit::{AuditLog, Hung};
use crate::cache::CacheError;
use crate::http::{Response, text_response};
use crate::leaders;
use crate::state::State;
use crate::store::StoreError;
use apiserver_core::request_info::query_pairs;
use http::StatusCode;
use indicators::Indicators;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Upstream's --etcd-healthcheck-timeout and --etcd-readycheck-timeout. It is scaled up for a slow store.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a health check fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckError {
    #[error("the caches for authorization aren't filled yet")]
    CachesNotFilled,
    #[error("the list of revoked certificates is damaged")]
    DamagedRevocations,
    #[error("a stored value is unreadable; the log names its key")]
    UnreadableValue,
    #[error("the objects exceed this server's memory budget")]
    Outgrown,
    #[error("this server's clock differs from that of most store members")]
    WrongClock,
    #[error("shutting down")]
    Stopping,
    #[error("not finished")]
    Starting,
    #[error("the store didn't respond in time")]
    StoreTimeout,
    #[error(transparent)]
    Store(StoreError),
    #[error(transparent)]
    Cache(CacheError),
    #[error(transparent)]
    Audit(Hung),
    #[error(transparent)]
    Leader(leaders::NotWorking),
}

pub(crate) struct Health {
    state: Arc<State>,
    audit: Option<Arc<AuditLog>>,
    /// Whether the start-up objects have been created.
    pub started: AtomicBool,
    pub stopping: AtomicBool,
    indicators: Indicators,
    started_at: jiff::Timestamp,
}

const ALL: &[&str] = &["livez", "healthz", "readyz"];

/// The name of each check, and the endpoints that include it.
const CHECKS: [(&str, &[&str]); 9] = [
    ("ping", ALL),
    ("etcd", ALL),
    ("informer-sync", &["readyz"]),
    ("stored-objects", &["readyz"]),
    ("memory", &["readyz"]),
    ("clock", &["readyz"]),
    ("audit-log", &["healthz", "readyz"]),
    ("poststarthook/start-up-objects", &["healthz", "readyz"]),
    ("shutdown", &["readyz"]),
];

impl Health {
    pub(crate) fn new(state: Arc<State>, audit: Option<Arc<AuditLog>>) -> Self {
        Self {
            started_at: state.now(),
            state,
            audit,
            started: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            indicators: Indicators::default(),
        }
    }

    /// Serves a health endpoint. Returns `None` for other paths.
    pub(crate) async fn handle(&self, path: &str, query: &str) -> Option<Response> {
        if path == "/metrics/slis" {
            return Some(text_response(StatusCode::OK, self.indicators.render()));
        }
        let (endpoint, check) = match path.trim_start_matches('/').split_once('/') {
            Some((endpoint, check)) => (endpoint, Some(check.trim_end_matches('/'))),
            None => (path.trim_start_matches('/'), None),
        };
        if !matches!(endpoint, "healthz" | "livez" | "readyz") {
            return None;
        }
        let counted = |endpoints: &[&str]| endpoints.contains(&endpoint);
        let components: &[&str] = if endpoint == "livez" {
            &[]
        } else {
            &leaders::COMPONENTS
        };
        if let Some(check) = check.filter(|check| !check.is_empty()) {
            let known = CHECKS
                .iter()
                .filter_map(|(name, endpoints)| counted(endpoints).then_some(name))
                .chain(components)
                .find(|name| **name == check);
            return Some(match known {
                None => text_response(StatusCode::NOT_FOUND, "404 page not found\n"),
                Some(name) => match self.check(name).await {
                    Ok(()) => text_response(StatusCode::OK, "ok"),
                    Err(why) => text_response(
                        StatusCode::INTERNAL_SERVER_ERROR,
                        format!("internal server error: {why}\n"),
                    ),
                },
            });
        }
        let excluded: Vec<String> = query_pairs(query)
            .filter(|(key, _)| key == "exclude")
            .map(|(_, value)| value)
            .collect();
        let verbose = query_pairs(query).any(|(key, _)| key == "verbose");
        let mut text = String::new();
        let mut failed = false;
        for (name, _) in CHECKS.iter().filter(|(_, endpoints)| counted(endpoints)) {
            // Writing to a String can't fail.
            let _ = if excluded.iter().any(|excluded| excluded == name) {
                writeln!(text, "[+]{name} excluded: ok")
            } else {
                let passed = self.check(name).await.is_ok();
                self.indicators.record(name, endpoint, passed);
                failed |= !passed;
                // The output names store endpoints that belong to another cluster, because only an operator
                // can correct that configuration.
                let foreign = match *name {
                    "etcd" => self.state.store.foreign_endpoints(),
                    _ => String::new(),
                };
                match (passed, foreign.as_str()) {
                    (true, "") => writeln!(text, "[+]{name} ok"),
                    (true, foreign) => writeln!(text, "[+]{name} ok, {foreign}"),
                    (false, "") => writeln!(text, "[-]{name} failed: reason withheld"),
                    (false, foreign) => writeln!(text, "[-]{name} failed: {foreign}"),
                }
            };
        }
        for name in components.iter().filter(|_| verbose) {
            let _ = if excluded.iter().any(|excluded| excluded == name) {
                writeln!(text, "[+]{name} excluded: ok")
            } else if let Err(why) = self.check(name).await {
                writeln!(text, "[-]{name} failed: {why} (not counted)")
            } else {
                writeln!(text, "[+]{name} ok")
            };
        }
        Some(if failed {
            text_response(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("{text}{endpoint} check failed\n"),
            )
        } else if verbose {
            text_response(StatusCode::OK, format!("{text}{endpoint} check passed\n"))
        } else {
            text_response(StatusCode::OK, "ok")
        })
    }

    async fn check(&self, name: &str) -> Result<(), CheckError> {
        match name {
            "etcd" => check_store(&self.state).await,
            "informer-sync" if !self.state.authorizer.is_ready() => Err(CheckError::CachesNotFilled),
            "informer-sync" if self.state.revocations.is_damaged() => Err(CheckError::DamagedRevocations),
            "stored-objects" if self.state.caches.unreadable_count() > 0 => Err(CheckError::UnreadableValue),
            "memory"
                if self
                    .state
                    .budget
                    .as_ref()
                    .is_some_and(|budget| budget.is_outgrown()) =>
            {
                Err(CheckError::Outgrown)
            }
            "clock" if self.state.clock_check.is_outvoted() => Err(CheckError::WrongClock),
            "audit-log" if self.audit.as_ref().is_some_and(|audit| audit.hangs()) => {
                Err(CheckError::Audit(Hung))
            }
            "shutdown" if self.stopping.load(Ordering::Relaxed) => Err(CheckError::Stopping),
            "poststarthook/start-up-objects" if !self.started.load(Ordering::Relaxed) => {
                Err(CheckError::Starting)
            }
            _ if leaders::COMPONENTS.contains(&name) => leaders::check(&self.state, name)
                .await
                .map_err(CheckError::Leader),
            _ => Ok(()),
        }
    }
}

/// Checks that the store's quorum responds and that no cache of a built-in resource is stale.
pub(crate) async fn check_store(state: &State) -> Result<(), CheckError> {
    let check = async {
        let revision = state.store.current_revision().await;
        revision.map_err(CheckError::Store)?;
        state.caches.recovered().await.map_err(CheckError::Cache)
    };
    let checked = tokio::time::timeout(state.store.connectivity().scaled_timeout(STORE_TIMEOUT), check).await;
    checked.unwrap_or(Err(CheckError::StoreTimeout))
}
