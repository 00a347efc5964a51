//! Serves `/diagnosis`: the rules of `diagnosis_core`, applied to the watch caches.
//!
//! Invariants:
//! - The rules read only through `sight`, which authorizes each read as the user's own.
//!   A report is never shared.
//! - Nothing runs unless somebody asks or scrapes. A scrape never waits for a diagnosis.
//!
//! There is one diagnosis for commands, the console and metrics. What it can't read is a gap in the report,
//! and never counts as healthy. It reads no logs: `trireme why` passes those to a pure rule itself.
//! The first diagnosis of workloads, which may come from a scrape, starts a cache of the Events that the
//! rules read. That cache stays, within the Events' part of the memory budget.

mod authenticators;
mod denials;
mod plane;
mod rights;
mod sight;
mod survey;

pub(crate) use denials::note_denial;
pub use plane::{CertificateExpiries, store_problems};

use crate::access::check_permission;
use crate::cache::{Filter, key_of};
use crate::call::{PLAIN, value_response};
use crate::http::Response;
use crate::state::State;
use crate::turns::{Lane, Turns};
use crate::user::UserInfo;
use apiserver_core::request_info::query_value;
use apiserver_core::{ApiError, GroupResource, RequestInfo};
use diagnosis_core::{Findings, Gap};
use jsontree::json;
use kuberules::names::SUBDOMAIN_MAX;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::metrics::{Exposition, Labels};
use survey::{Subject, Survey};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

/// The shortest pause between the diagnoses for metrics, and how long a result is served.
const MIN_METRICS_INTERVAL: Duration = Duration::from_secs(60);
const METRICS_TTL: Duration = Duration::from_secs(600);
/// How many diagnoses of one party may run or wait, and for how long they wait.
const MAX_PER_PARTY: usize = 8;
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
const PROBLEMS: &str = "trireme_problems";
const GAPS: &str = "trireme_diagnosis_gaps";

pub(crate) struct Diagnosis {
    plane: plane::Plane,
    turns: Turns,
    scraped: Notify,
    counts: Mutex<Option<Counts>>,
}

struct Counts {
    at: Instant,
    by_labels: BTreeMap<Labels, usize>,
    gaps: usize,
}

/// Whether this is a request for a diagnosis, which needs no permission of its own. A node gets none, because
/// findings quote the pods of other nodes.
pub(crate) fn is_asked(info: &RequestInfo, user: &UserInfo) -> bool {
    info.path == diagnosis_core::PATH
        && info.verb == "get"
        && user.in_group("system:authenticated")
        && !user.in_group("system:nodes")
}

impl Diagnosis {
    pub(crate) fn new(certificates: Option<watch::Receiver<CertificateExpiries>>) -> Self {
        Self {
            plane: plane::Plane::new(certificates),
            turns: Turns::new(MAX_PER_PARTY),
            scraped: Notify::new(),
            counts: Mutex::default(),
        }
    }

    pub(crate) async fn respond(
        &self,
        state: &State,
        user: &UserInfo,
        query: &str,
    ) -> Result<Response, ApiError> {
        let subject = subject(state, user, query).await?;
        let (findings, gaps) = self.diagnose(state, user, &subject).await?;
        let mut report = findings.report(gaps);
        let disabled = state.disabled_parts().unwrap_or_default();
        report.disabled = disabled.parts().map(|part| part.name().to_owned()).collect();
        Ok(value_response(200, &json!(report), PLAIN))
    }

    async fn diagnose(
        &self,
        state: &State,
        user: &UserInfo,
        subject: &Subject,
    ) -> Result<(Findings, Vec<Gap>), ApiError> {
        let lane = match (Lane::for_user(state, user).await?, subject) {
            (Lane::Operators, Subject::Cluster) => Lane::Cluster,
            (lane, _) => lane,
        };
        let object_checks = async {
            let turn = tokio::time::timeout(TURN_TIMEOUT, self.turns.take(lane, user)).await;
            let _turn = turn
                .unwrap_or_default()
                .ok_or_else(|| ApiError::too_many_requests("too many diagnoses are running", 5))?;
            Ok::<_, ApiError>(Survey::run(state, user, subject).await)
        };
        let plane_checks = self
            .plane
            .check(state, user, matches!(subject, Subject::Objects { .. }));
        let (object_checks, plane_checks) = futures::future::join(object_checks, plane_checks).await;
        let (mut findings, mut gaps) = object_checks?;
        let (more_findings, more_gaps) = plane_checks?;
        more_findings
            .into_iter()
            .for_each(|finding| findings.add(finding));
        gaps.extend(more_gaps);
        Ok((findings, gaps))
    }

    /// Writes the last counts, and asks for new ones.
    pub(crate) fn write_metrics(&self, all: &mut Exposition) {
        self.scraped.notify_waiters();
        let counts = self.counts.lock();
        let counts = counts.as_ref().filter(|counts| counts.at.elapsed() < METRICS_TTL);
        if let Some(counts) = counts {
            for (labels, count) in &counts.by_labels {
                all.gauge(PROBLEMS, labels, *count);
            }
            all.gauge(GAPS, &Labels::default(), counts.gaps);
        }
    }

    /// Counts the problems after scrapes, until dropped.
    pub(crate) async fn count(&self, state: &State) {
        let user = UserInfo {
            groups: vec!["system:masters".to_owned()],
            ..UserInfo::default()
        };
        loop {
            self.scraped.notified().await;
            let began = Instant::now();
            if let Ok((findings, gaps)) =
                Box::pin(self.diagnose(state, &user, &Subject::Namespace(String::new()))).await
            {
                let mut by_labels = BTreeMap::new();
                for problem in findings.problems() {
                    // The labels have the words of the report's JSON.
                    let (scope, severity) = (json!(problem.scope), json!(problem.severity));
                    let labels = Labels::new(&[
                        ("rule", &problem.rule),
                        ("scope", scope.as_str().unwrap_or_default()),
                        ("severity", severity.as_str().unwrap_or_default()),
                    ]);
                    *by_labels.entry(labels).or_default() += 1;
                }
                *self.counts.lock() = Some(Counts {
                    at: Instant::now(),
                    by_labels,
                    gaps: gaps.len(),
                });
            }
            sleep(MIN_METRICS_INTERVAL.max(10 * began.elapsed())).await;
        }
    }
}

/// Reads the query. The subject is authorized before its existence is revealed.
async fn subject(state: &State, user: &UserInfo, query: &str) -> Result<Subject, ApiError> {
    let [scope, group, resource, mut namespace, name] = ["scope", "group", "resource", "namespace", "name"]
        .map(|key| query_value(query, key).unwrap_or_default());
    if [&namespace, &name]
        .iter()
        .any(|text| text.contains('/') || text.len() > SUBDOMAIN_MAX)
    {
        return Err(ApiError::bad_request(
            "namespace and name must be names of objects",
        ));
    }
    match (scope.as_str(), resource.as_str(), name.as_str()) {
        ("cluster", "", "") => return Ok(Subject::Cluster),
        ("", "", "") => return Ok(Subject::Namespace(namespace)),
        ("", resource, _) if !resource.is_empty() => {}
        _ => {
            return Err(ApiError::bad_request(
                "scope must be cluster and stand alone, and a name needs a resource",
            ));
        }
    }
    let registry = state.registry();
    let versions = registry.versions_of(&GroupResource::new(&group, &resource));
    let Some(resource) = versions
        .into_iter()
        .find(|found| found.is_stored())
        .map(Arc::clone)
    else {
        return Err(ApiError::bad_request(format!(
            "this server stores no resource {resource:?} in the group {group:?}"
        )));
    };
    if !resource.namespaced {
        namespace.clear();
    } else if namespace.is_empty() && !name.is_empty() {
        return Err(ApiError::bad_request("this object needs a namespace"));
    }
    let is_namespace = sight::is_namespaces(&resource);
    let verb = if name.is_empty() { "list" } else { "get" };
    check_permission(
        state,
        user,
        verb,
        &resource,
        if is_namespace { &name } else { &namespace },
        &name,
    )
    .await?;
    if !name.is_empty() {
        let cache = state.cache_of(&resource);
        let key = key_of(&namespace, &name);
        // If the cache can't catch up, the object's absence is unknown.
        if cache.get(&key).is_none() {
            state.caches.fresh(&cache).await?;
            cache.check_readable(&Filter::for_object(&namespace, &name))?;
            cache
                .get(&key)
                .ok_or_else(|| ApiError::not_found(&resource.group_resource(), &name))?;
        }
    }
    Ok(Subject::Objects {
        resource,
        namespace,
        name,
    })
}
