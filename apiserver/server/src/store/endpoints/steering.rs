//! Changes the member although no call has failed.
//!
//! - A member that reports an error of its own is left as soon as another one serves.
//! - The member on the server's own machine is used whenever it serves. It isn't ready while a server joins or
//!   boots, so all servers would otherwise end up on one member, and share its faults.
//!
//! A change restarts all watches of the store. So the own member must pass several checks in a row, and twice
//! as many after each return that didn't last.
//!
//! The same status tells the members' time, which goes to the [`ClockCheck`].

use super::{CHOICE_TIMEOUT, Chosen, Endpoint, Endpoints, cluster_of};
use crate::clock_check::{ClockCheck, Reading};
use crate::config::host;
use crate::store::client::{kv, requiring_leader};
use crate::store::{StoreClient, identity, own_error};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{RangeRequest, StatusRequest, StatusResponse};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Response;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many checks in a row the own member must pass before the first return, and before any later one.
const MIN_PROBATION: u32 = 3;
const MAX_PROBATION: u32 = 200;
/// A return has lasted after this many checks.
const LASTING_STAY: u32 = 60;
/// The gRPC metadata of a status in which a member reports the time of most members, in seconds since 1970.
const AGREED_TIME_HEADER: &str = "trireme-agreed-time";

/// Runs until dropped. `own_hosts` are the names and addresses of this machine.
pub(crate) async fn steer(store: &StoreClient, own_hosts: &[String], clock: &ClockCheck) {
    let endpoints = &store.endpoints;
    let is_own = |member: &Endpoint| own_hosts.iter().any(|own| own == host(&member.address));
    let mut probation = Probation::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        let table = endpoints.table();
        let chosen = &table.chosen;
        if table.members.len() < 2 || endpoints.cluster().is_none() {
            clock.compare(None);
            continue;
        }
        let asked = clock.now();
        // A member that doesn't respond is left by the calls that fail.
        let status = endpoints.status_of(&chosen.endpoint).await;
        if let Some(status) = &status {
            clock.compare(agreed_time(status).map(|agreed| Reading {
                agreed,
                asked,
                has_own_member: table.members.iter().any(|member| is_own(member)),
            }));
        }
        if let Some(reason) = status.as_ref().and_then(|status| own_error(status.get_ref())) {
            if let Some(next) = endpoints.first_that_serves(&table.members).await {
                endpoints.change(chosen, next, reason).await;
            }
        } else if is_own(&chosen.endpoint) {
            probation.stay();
        } else if let Some(own) = table.members.iter().find(|member| is_own(member))
            && probation.ends_with(endpoints.serves(own).await)
        {
            endpoints
                .change(chosen, own, "this machine's own member serves")
                .await;
        }
    }
}

fn agreed_time(status: &Response<StatusResponse>) -> Option<Timestamp> {
    let reported = status.metadata().get(AGREED_TIME_HEADER)?;
    Timestamp::from_second(reported.to_str().ok()?.parse().ok()?).ok()
}

/// Counts the checks of the own member.
#[derive(Default)]
struct Probation {
    passed: u32,
    /// The number of returns since the last one that has lasted.
    returns: u32,
    stayed: u32,
}

impl Probation {
    /// Records a check while another member is used. Returns whether it is time to return.
    fn ends_with(&mut self, has_passed: bool) -> bool {
        self.stayed = 0;
        self.passed = if has_passed { self.passed + 1 } else { 0 };
        let required = MIN_PROBATION.saturating_mul(2_u32.saturating_pow(self.returns));
        let has_ended = self.passed >= required.min(MAX_PROBATION);
        if has_ended {
            self.passed = 0;
            self.returns += 1;
        }
        has_ended
    }

    /// Records a check while the own member is used.
    fn stay(&mut self) {
        self.passed = 0;
        self.stayed = self.stayed.saturating_add(1);
        if self.stayed >= LASTING_STAY {
            self.returns = 0;
        }
    }
}

impl Endpoints {
    async fn status_of(&self, member: &Endpoint) -> Option<Response<StatusResponse>> {
        let mut client = MaintenanceClient::new(member.calls.clone());
        let time_limit = self.connectivity.scaled_timeout(CHOICE_TIMEOUT);
        let response = timeout(time_limit, client.status(StatusRequest {})).await;
        response.ok()?.ok()
    }

    /// Whether `member` belongs to our store, reports no error, and completes a linearizable read.
    /// The read shows that it has a leader and has caught up.
    async fn serves(&self, member: &Endpoint) -> bool {
        let is_fit = |status: Response<StatusResponse>| {
            let status = status.into_inner();
            Some(cluster_of(status.header.as_ref())) == self.cluster()
                && !status.is_learner
                && own_error(&status).is_none()
        };
        if !self.status_of(member).await.is_some_and(is_fit) {
            return false;
        }
        let request = requiring_leader(RangeRequest {
            key: Bytes::from_static(identity::KEY.as_bytes()),
            ..RangeRequest::default()
        });
        let mut client = kv(member.calls.clone());
        let time_limit = self.connectivity.scaled_timeout(CHOICE_TIMEOUT);
        matches!(timeout(time_limit, client.range(request)).await, Ok(Ok(_)))
    }

    async fn first_that_serves<'a>(&self, members: &'a [Arc<Endpoint>]) -> Option<&'a Arc<Endpoint>> {
        let mut checks = FuturesUnordered::new();
        for member in members {
            checks.push(async move { self.serves(member).await.then_some(member) });
        }
        while let Some(checked) = checks.next().await {
            if checked.is_some() {
                return checked;
            }
        }
        None
    }

    /// Sends further calls to `next`, unless a call has made a new choice, or `next` was removed meanwhile.
    async fn change(&self, from: &Chosen, next: &Arc<Endpoint>, reason: &str) {
        let mut last = self.choosing.lock().await;
        let mut table = self.table.write();
        let is_listed = table.members.iter().any(|member| Arc::ptr_eq(member, next));
        if table.chosen.choice == from.choice && is_listed && !Arc::ptr_eq(next, &from.endpoint) {
            tracing::info!(from = %from.endpoint.address, to = %next.address, reason, "changing to another store member");
            table.choose(next);
            *last = super::Found::Member;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LASTING_STAY, Probation};

    fn checks_until_return(probation: &mut Probation) -> usize {
        (1..).find(|_| probation.ends_with(true)).unwrap()
    }

    #[test]
    fn a_failed_check_starts_the_probation_again() {
        let mut probation = Probation::default();
        let checks = [true, true, false, true, true, true];
        let returns = checks.map(|has_passed| probation.ends_with(has_passed));
        assert_eq!(returns, [false, false, false, false, false, true]);
    }

    #[test]
    fn a_member_that_fails_soon_after_each_return_is_tried_ever_more_rarely() {
        let mut probation = Probation::default();
        let waits = [(); 9].map(|()| {
            probation.stay();
            checks_until_return(&mut probation)
        });
        assert_eq!(waits, [3, 6, 12, 24, 48, 96, 192, 200, 200]);
        (0..LASTING_STAY).for_each(|_| probation.stay());
        assert_eq!(checks_until_return(&mut probation), 3);
    }
}
