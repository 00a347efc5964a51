//! Gathers the facts about the control plane. Each needs the permission for the route that shows it too.

use super::authenticators::Probes;
use crate::access::{allowed, may_get};
use crate::authz::AccessRequest;
use crate::leaders::{self, NotWorking};
use crate::state::State;
use crate::store_health::{Quorum, StoreHealth, evaluate, host, observe};
use crate::turns::STORE_PATH;
use crate::user::UserInfo;
use apiserver_core::ApiError;
use diagnosis_core::{Finding, Gap, Problem, plane};
use kubeview::View;
use kubeview::core_v1::Endpoints;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// How long a good verdict on the store is reused. Each new one costs a write through every member.
const HEALTHY_TTL: Duration = Duration::from_secs(2);

/// The name of each of the machine's certificates, and when it expires.
pub type CertificateExpiries = Vec<(&'static str, jiff::Timestamp)>;

pub(super) struct Plane {
    /// The last verdict, and until when requests may have arrived to use it.
    store: Mutex<Option<(Instant, StoreHealth)>>,
    authenticators: Probes,
    certificates: Option<watch::Receiver<CertificateExpiries>>,
}

/// What is wrong with the store. It is also for programs that query the members themselves.
pub fn store_problems(health: &StoreHealth) -> Vec<Problem> {
    let findings = for_store(health).into_iter().chain(health.size_finding());
    findings.map(|finding| finding.problem).collect()
}

fn for_store(health: &StoreHealth) -> Option<Finding> {
    let voters = health
        .members
        .iter()
        .filter(|member| member.peer.is_some() && !member.learner);
    // An endpoint may be that of a former member, and a member may have several.
    let knows_members = health.members.iter().any(|member| member.peer.is_some());
    let works = |id: &str| {
        health
            .members
            .iter()
            .any(|member| member.id == id && member.healthy == Some(true))
    };
    let failing = health.members.iter().filter(|member| {
        member.healthy == Some(false) && (member.peer.is_some() || !knows_members) && !works(&member.id)
    });
    let errors = failing.map(|member| {
        let name = if member.name.is_empty() {
            &member.id
        } else {
            &member.name
        };
        format!("{name}: {}", member.error.as_deref().unwrap_or("doesn't work"))
    });
    let errors: Vec<_> = errors.into_iter().collect();
    let (commits, spare) = match health.quorum {
        Quorum::Kept { spare } => (Some(true), spare),
        Quorum::Lost => (Some(false), 0),
        // If no member responds, nothing can be written from here.
        Quorum::Unknown => (
            (!errors.is_empty() && errors.len() == health.members.len()).then_some(false),
            0,
        ),
    };
    let voters = voters.map(|member| &member.id).collect::<BTreeSet<_>>().len();
    let full = health.members.iter().filter(|member| member.full);
    plane::store(&plane::Store {
        full: full.map(|member| member.name.clone()).collect(),
        voters: if voters == 0 { health.members.len() } else { voters },
        alarms: health.alarms.clone(),
        commits,
        spare,
        errors,
    })
}

impl Plane {
    pub(super) fn new(certificates: Option<watch::Receiver<CertificateExpiries>>) -> Self {
        Self {
            store: Mutex::default(),
            authenticators: Probes::default(),
            certificates,
        }
    }

    /// A question about objects gets only what stops all of them: an absent leader, or a store that is lost.
    pub(super) async fn check(
        &self,
        state: &State,
        user: &UserInfo,
        is_about_objects: bool,
    ) -> Result<(Vec<Finding>, Vec<Gap>), ApiError> {
        let mut found = Vec::new();
        let mut gaps = Vec::new();
        let mut gap = |what: &str, forbidden: bool, reason: &str| {
            if !is_about_objects {
                gaps.push(Gap {
                    what: what.to_owned(),
                    reason: reason.to_owned(),
                    forbidden,
                });
            }
        };
        if !may_get(state, user, STORE_PATH).await? {
            gap("the store", true, "you may not get /console/api/store");
        } else if !is_about_objects || state.caches.are_stale() {
            let probing = self.authenticators.failures(&state.authenticators);
            let (health, failures) = futures::future::join(self.store(state), probing).await;
            found.extend(plane::authenticators(&failures).filter(|_| !is_about_objects));
            found.extend(for_store(&health));
            found.extend(health.size_finding().filter(|_| !is_about_objects));
            found.extend(absent_api_servers(state, &health).into_iter().flatten());
        }
        // Without a quorum, no leader can renew its Lease.
        let has_quorum = found.iter().all(|finding| finding.problem.rule != "quorum");
        for component in leaders::COMPONENTS {
            let lease = AccessRequest::resource(
                "get",
                "coordination.k8s.io",
                "leases",
                "",
                "kube-system",
                &format!("kube-{component}"),
            );
            if !allowed(state, user, &lease).await?.allowed {
                gap(&format!("the {component}"), true, "you may not read its Lease");
            } else if has_quorum && let Err(why) = leaders::check(state, component).await {
                match why {
                    NotWorking::Unknown => gap(&format!("the {component}"), false, &why.to_string()),
                    _ => found.push(plane::no_leader(component, &why.to_string())),
                }
            }
        }
        if !may_get(state, user, "/metrics").await? {
            gap("the server's certificates", true, "you may not get /metrics");
        } else if let Some(certificates) = self.certificates.as_ref().filter(|_| !is_about_objects) {
            for (name, expiry) in certificates.borrow().iter() {
                let seconds_left = expiry.as_second() - state.now().as_second();
                found.extend(plane::certificate(
                    name,
                    &state.config.advertise_address,
                    seconds_left,
                ));
            }
        }
        Ok((found, gaps))
    }

    /// Requests that arrive during an observation share it.
    async fn store(&self, state: &State) -> StoreHealth {
        let asked = Instant::now();
        let mut last = self.store.lock().await;
        if let Some((_, health)) = last.as_ref().filter(|(until, _)| asked < *until) {
            return health.clone();
        }
        let health = evaluate(&observe(state.store.members(), |_| None).await);
        let life = if store_problems(&health).is_empty() {
            HEALTHY_TTL
        } else {
            Duration::ZERO
        };
        *last = Some((Instant::now() + life, health.clone()));
        health
    }
}

/// Finds the machines whose API server doesn't renew its endpoint.
fn absent_api_servers(state: &State, health: &StoreHealth) -> Option<Vec<Finding>> {
    let cache = state.cache_of(&*state.built_in("", "endpoints").ok()?);
    let endpoints = cache
        .get("default/kubernetes")
        .filter(|_| !cache.is_stale())?
        .value();
    let live = Endpoints::new(&endpoints)
        .subsets()
        .iter()
        .flat_map(|subset| subset.addresses());
    let live: Vec<_> = live
        .filter_map(|address| address.ip().parse::<IpAddr>().ok())
        .collect();
    let absent = health.machines.iter().filter_map(|machine| {
        let address = machine.api.as_deref()?;
        let ip = host(address).parse::<IpAddr>().ok()?;
        (!ip.is_loopback() && !live.contains(&ip)).then(|| plane::absent_api_server(&machine.name, address))
    });
    Some(absent.collect())
}

#[cfg(test)]
mod tests {
    use super::{Quorum, StoreHealth, store_problems};
    use crate::store_health::MemberHealth;

    #[test]
    fn only_a_member_without_a_working_endpoint_is_a_problem() {
        let member = |id: &str, is_listed: bool, healthy| MemberHealth {
            id: id.to_owned(),
            peer: is_listed.then(String::new),
            healthy: Some(healthy),
            ..MemberHealth::default()
        };
        for (id, is_listed, problems) in [("a", true, 0), ("former", false, 0), ("b", true, 1)] {
            let health = StoreHealth {
                members: vec![member("a", true, true), member(id, is_listed, false)],
                quorum: Quorum::Kept { spare: 0 },
                alarms: Vec::new(),
                machines: Vec::new(),
                topology: None,
            };
            assert_eq!(store_problems(&health).len(), problems, "{id}");
        }
    }
}
