//! Sends calls to the store and decides when to retry them.
//!
//! - If a response is late, the member gets a liveness check.
//!   The call waits for a slow member, but not for a dead one.
//! - The timeouts are for a fast store. They grow with its measured latency ([`crate::store::connectivity`]).

use super::{ATTEMPT_TIMEOUT, Endpoint, Endpoints, Found, StoreIdentity, cluster_of, doubled};
use crate::store::error::{is_not_executed, is_transient};
use crate::store::identity::Undecided;
use crate::store::{StoreError, client};
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{
    CompactionResponse, LeaseGrantResponse, LeaseKeepAliveResponse, MemberListResponse, RangeRequest,
    RangeResponse, ResponseHeader, StatusRequest, StatusResponse, TxnResponse,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use support::Backoff;
use support::shortcut::GrpcChannel;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::{Response, Status};

/// After this time without a response, the member gets a liveness check.
const LIVENESS_CHECK_DELAY: Duration = Duration::from_secs(1);
/// The timeout of a liveness check. A member responds to it locally, however busy it is.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for all attempts of one call together.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// A call fails after this time if no member has a leader. An election would be over by then.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a call is retried after an attempt that may have been executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum RetryPolicy {
    Always,
    Never,
    /// Never retries, and keeps waiting for an unresponsive member as long as the connection lasts, because
    /// only that member knows whether the write was applied.
    NeverButWait,
}

/// What the revision in the header of a response says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Freshness {
    /// It is at least that of every response before the request, unless the store has gone back.
    Linearizable,
    Any,
}

/// A store response, whose header contains the cluster ID.
pub(in crate::store) trait StoreResponse {
    fn header(&self) -> Option<&ResponseHeader>;

    /// Whether the request has changed an object.
    fn has_written(&self) -> bool {
        false
    }
}

impl StoreResponse for TxnResponse {
    fn header(&self) -> Option<&ResponseHeader> {
        self.header.as_ref()
    }

    fn has_written(&self) -> bool {
        self.succeeded
    }
}

macro_rules! store_responses {
    ($($message:ty),*) => {$(
        impl StoreResponse for $message {
            fn header(&self) -> Option<&ResponseHeader> {
                self.header.as_ref()
            }
        }
    )*};
}

store_responses!(
    CompactionResponse,
    LeaseGrantResponse,
    LeaseKeepAliveResponse,
    MemberListResponse,
    RangeResponse,
    StatusResponse
);

impl Endpoints {
    /// Runs an idempotent call, and retries it until it succeeds, fails permanently, or times out.
    pub(in crate::store) async fn attempt<T, F, Fut>(&self, call: F) -> Result<T, StoreError>
    where
        T: StoreResponse,
        F: Fn(GrpcChannel, Arc<StoreIdentity>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.repeat(RetryPolicy::Always, Freshness::Any, call, &mut false)
            .await
    }

    /// Like [`Endpoints::attempt`], for a write. The returned flag is true if an earlier attempt may have
    /// been applied. In that case, every error is [`StoreError::Unknown`].
    pub(in crate::store) async fn attempt_write<T, F, Fut>(
        &self,
        repeat: RetryPolicy,
        call: F,
    ) -> Result<(T, bool), StoreError>
    where
        T: StoreResponse,
        F: Fn(GrpcChannel, Arc<StoreIdentity>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let mut in_doubt = false;
        let reply = self
            .repeat(repeat, Freshness::Linearizable, call, &mut in_doubt)
            .await;
        Ok((reply.map_err(|error| error.after_doubt(in_doubt))?, in_doubt))
    }

    /// Like [`Endpoints::attempt`], for a read.
    pub(in crate::store) async fn attempt_read<F, Fut>(
        &self,
        request: &RangeRequest,
        call: F,
    ) -> Result<RangeResponse, StoreError>
    where
        F: Fn(GrpcChannel, Arc<StoreIdentity>) -> Fut,
        Fut: Future<Output = Result<Response<RangeResponse>, Status>>,
    {
        let freshness = match (request.revision, request.serializable) {
            (0, false) => Freshness::Linearizable,
            _ => Freshness::Any,
        };
        self.repeat(RetryPolicy::Always, freshness, call, &mut false)
            .await
    }

    /// Like [`Endpoints::attempt`], for a transaction that only reads, and does so linearizably.
    pub(in crate::store) async fn attempt_reads<T, F, Fut>(&self, call: F) -> Result<T, StoreError>
    where
        T: StoreResponse,
        F: Fn(GrpcChannel, Arc<StoreIdentity>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.repeat(RetryPolicy::Always, Freshness::Linearizable, call, &mut false)
            .await
    }

    async fn repeat<T, F, Fut>(
        &self,
        repeat: RetryPolicy,
        freshness: Freshness,
        call: F,
        in_doubt: &mut bool,
    ) -> Result<T, StoreError>
    where
        T: StoreResponse,
        F: Fn(GrpcChannel, Arc<StoreIdentity>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let began = Instant::now();
        let deadline = began + self.connectivity.scaled_timeout(CALL_TIMEOUT);
        let mut backoff = Backoff::new(
            Duration::from_millis(20),
            Duration::from_millis(500),
            self.env.random.clone(),
        );
        // The member that last rejected this call.
        let mut rejected_by: Option<Arc<Endpoint>> = None;
        let mut timeouts = 0;
        loop {
            let failure = match timeout_at(deadline, self.identity()).await {
                Err(_) => None,
                Ok(Err(StoreError::Unavailable(why))) => Some(why),
                Ok(Err(error)) => return Err(error),
                Ok(Ok(identity)) => {
                    let (chosen, channel) = self.channel();
                    let rewinds = *self.rewinds.borrow();
                    let reached = self.newest_revision();
                    let sent_at = Instant::now();
                    let sent = call(channel, Arc::clone(&identity));
                    let time_limit = |time| doubled(self.connectivity.scaled_timeout(time), timeouts);
                    let reply = timeout_at(deadline.max(sent_at + time_limit(ATTEMPT_TIMEOUT)), async {
                        match repeat {
                            RetryPolicy::Always | RetryPolicy::Never => {
                                await_reply(sent, &chosen.endpoint, time_limit).await
                            }
                            RetryPolicy::NeverButWait => Some(sent.await),
                        }
                    });
                    let failure = match reply.await.ok().flatten() {
                        Some(Ok(response)) => {
                            chosen.endpoint.responses.fetch_add(1, Ordering::Relaxed);
                            let cluster = cluster_of(response.get_ref().header());
                            if cluster == identity.cluster {
                                self.connectivity.record_latency(sent_at.elapsed());
                                let revision = client::revision_of(response.get_ref().header());
                                // Stores without a cluster ID don't always put their current
                                // revision into a header.
                                if freshness == Freshness::Linearizable && cluster != 0 && revision < reached
                                {
                                    self.rewound(rewinds, revision);
                                } else if rewinds == *self.rewinds.borrow() {
                                    self.newest_revision.fetch_max(revision, Ordering::Relaxed);
                                }
                                return Ok(response.into_inner());
                            }
                            // The response has another cluster ID. That store may still have applied the
                            // write, because a restored copy of our store has the same identity record.
                            *in_doubt |= response.get_ref().has_written();
                            chosen.endpoint.record_cluster(cluster, Some(identity.cluster));
                            Some(Undecided::Foreign(cluster).to_string())
                        }
                        Some(Err(status)) if is_transient(&status) => {
                            *in_doubt |= !is_not_executed(&status);
                            Some(status.message().to_owned())
                        }
                        Some(Err(status)) => return Err(status.into()),
                        None => {
                            (*in_doubt, timeouts) = (true, timeouts + 1);
                            None
                        }
                    };
                    let again = failure.is_some()
                        && rejected_by
                            .replace(Arc::clone(&chosen.endpoint))
                            .is_none_or(|before| !Arc::ptr_eq(&before, &chosen.endpoint));
                    match Box::pin(self.choose(&chosen, again)).await {
                        Found::NoLeader
                            if began.elapsed() >= self.connectivity.scaled_timeout(NO_LEADER_TIMEOUT) =>
                        {
                            return Err(self.unavailable("the store has no leader".to_owned()));
                        }
                        Found::Member | Found::NoLeader => failure,
                        // A restored copy may have replaced our store, so the store is identified again.
                        Found::Foreign => {
                            match timeout_at(deadline, Box::pin(self.reidentify(Some(&identity)))).await {
                                Ok(Err(StoreError::Unavailable(why))) => Some(why),
                                _ => failure,
                            }
                        }
                    }
                }
            };
            let delay = backoff.delay();
            if Instant::now() + delay >= deadline || (*in_doubt && repeat != RetryPolicy::Always) {
                let failure = failure.unwrap_or_else(|| "timed out waiting for a response".to_owned());
                return Err(self.unavailable(failure));
            }
            sleep(delay).await;
        }
    }

    fn unavailable(&self, why: String) -> StoreError {
        let foreign = self.foreign_endpoints();
        StoreError::Unavailable(if foreign.is_empty() {
            why
        } else {
            format!("{why}; {foreign}")
        })
    }
}

/// Waits for a call while checking that the member is alive.
/// Returns `None` after a timeout or if the member is dead. `time_limit` scales the timeouts.
async fn await_reply<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
    member: &Endpoint,
    time_limit: impl Fn(Duration) -> Duration,
) -> Option<Result<Response<T>, Status>> {
    let deadline = Instant::now() + time_limit(ATTEMPT_TIMEOUT);
    let mut call = std::pin::pin!(call);
    loop {
        tokio::select! {
            biased;
            reply = &mut call => return Some(reply),
            () = sleep(LIVENESS_CHECK_DELAY) => {}
        }
        tokio::select! {
            biased;
            reply = &mut call => return Some(reply),
            () = sleep_until(deadline) => return None,
            lives = Box::pin(is_alive(member, time_limit(LIVENESS_TIMEOUT))) => if !lives {
                return None;
            }
        }
    }
}

/// Whether the member responds to anything within this time. Only one check is sent to it at once.
async fn is_alive(member: &Endpoint, within: Duration) -> bool {
    let before = member.responses.load(Ordering::Relaxed);
    let has_responded = || member.responses.load(Ordering::Relaxed) != before;
    let check = async {
        let _only_one = member.checking.lock().await;
        if has_responded() {
            return;
        }
        let mut client = MaintenanceClient::new(member.channel.clone());
        // An error response also proves that the member is alive, but a broken connection doesn't.
        if !client
            .status(StatusRequest {})
            .await
            .is_err_and(|status| is_transient(&status))
        {
            member.responses.fetch_add(1, Ordering::Relaxed);
        }
    };
    let _ = timeout(within, check).await;
    has_responded()
}

#[cfg(test)]
mod tests {
    use super::super::endpoint;
    use super::{ATTEMPT_TIMEOUT, LIVENESS_TIMEOUT, Ordering, await_reply, is_alive};
    use std::sync::Arc;
    use support::{BlackholeNetwork, Env};
    use tokio::time::Instant;

    /// An overloaded member would otherwise get a check for each of its thousands of late calls,
    /// and fail them all.
    #[tokio::test(start_paused = true)]
    async fn a_member_that_responds_to_other_calls_is_alive() {
        let env = Env {
            net: Arc::new(BlackholeNetwork),
            ..Env::production()
        };
        let member = endpoint(&env, "store:2379", None);
        let other_call = async {
            tokio::time::sleep(LIVENESS_TIMEOUT / 2).await;
            member.responses.fetch_add(1, Ordering::Relaxed);
        };
        let check = || is_alive(&member, LIVENESS_TIMEOUT);
        assert_eq!(tokio::join!(check(), check(), other_call), (true, true, ()));
        assert!(!check().await, "an earlier response proves nothing");
    }

    /// A call must not wait for a partitioned member until its attempt times out.
    #[tokio::test(start_paused = true)]
    async fn a_member_that_gives_no_sign_of_life_is_not_waited_for_to_the_end() {
        let env = Env {
            net: Arc::new(BlackholeNetwork),
            ..Env::production()
        };
        let began = Instant::now();
        let member = endpoint(&env, "store:2379", None);
        let reply = await_reply(
            std::future::pending::<Result<tonic::Response<()>, _>>(),
            &member,
            |time| time,
        )
        .await;
        assert!(reply.is_none());
        assert!(began.elapsed() < ATTEMPT_TIMEOUT / 2, "{:?}", began.elapsed());
    }
}
