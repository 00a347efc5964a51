//! Election: one leader for a name, with a value that everyone can observe (etcd
//! `server/etcdserver/api/v3election`).

use super::caller::{Caller, first_created, prefix_end};
use super::wait_queue::{self, Entry, prefix};
use crate::local::Local;
use crate::status;
use bytes::Bytes;
use kvstore_core::{LeaseId, Revision};
use proto::etcdserverpb::{PutRequest, ResponseHeader, WatchCreateRequest, request_op};
use proto::mvccpb::KeyValue;
use proto::mvccpb::event::EventType;
use proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse, election_server,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

/// The maximum number of responses queued for an observer.
const QUEUE: usize = 16;

/// etcd's Election service, built on KV, Watch and Lease.
#[derive(Clone)]
pub struct ElectionService {
    services: Local,
    cancel: CancellationToken,
}

impl ElectionService {
    pub fn new(services: Local, cancel: CancellationToken) -> Self {
        Self { services, cancel }
    }
}

/// Changes the value of a leader's key.
async fn proclaim(
    caller: &Caller,
    key: Bytes,
    revision: Revision,
    lease: LeaseId,
    value: Bytes,
) -> Result<Option<ResponseHeader>, Status> {
    let put = PutRequest {
        key: key.clone(),
        value,
        lease: lease.0,
        ..PutRequest::default()
    };
    let put = vec![request_op::Request::RequestPut(put)];
    let response = caller.if_created_at(key, revision, put, Vec::new()).await?;
    if !response.succeeded {
        return Err(status::not_elected());
    }
    Ok(response.header)
}

#[tonic::async_trait]
impl election_server::Election for ElectionService {
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let (caller, request) = Caller::from_request(&self.services, request);
        let entry = Entry {
            name: request.name.clone(),
            lease: LeaseId(request.lease),
            value: request.value.clone(),
        };
        let position = wait_queue::enter(&caller, entry).await?;
        if position
            .present
            .as_ref()
            .is_some_and(|value| *value != request.value)
        {
            let key = position.key.clone();
            if let Err(status) =
                proclaim(&caller, key, position.revision, position.lease, request.value).await
            {
                let _ = position.leave(&caller).await;
                return Err(status);
            }
        }
        let held = wait_queue::hold(caller, position, status::not_elected, self.cancel.clone()).await?;
        Ok(Response::new(CampaignResponse {
            header: held.header,
            leader: Some(LeaderKey {
                name: request.name,
                key: held.key,
                rev: held.revision.0,
                lease: held.lease.0,
            }),
        }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let (caller, request) = Caller::from_request(&self.services, request);
        let leader = request.leader.ok_or_else(status::leader_key_missing)?;
        let lease = wait_queue::lease_or_new(&caller, LeaseId(leader.lease)).await?;
        let header = proclaim(&caller, leader.key, Revision(leader.rev), lease, request.value).await?;
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderResponse>, Status> {
        let (caller, request) = Caller::from_request(&self.services, request);
        let found = caller.range(first_created(&prefix(&request.name))).await?;
        let kv = found.kvs.into_iter().next().ok_or_else(status::nobody_elected)?;
        Ok(Response::new(LeaderResponse {
            header: found.header,
            kv: Some(kv),
        }))
    }

    type ObserveStream = ReceiverStream<Result<LeaderResponse, Status>>;

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let (caller, request) = Caller::from_request(&self.services, request);
        let (leaders, receiver) = mpsc::channel(QUEUE);
        let cancel = self.cancel.clone();
        support::spawn(async move {
            let prefix = prefix(&request.name);
            let observed = tokio::select! {
                biased;
                () = leaders.closed() => return,
                () = cancel.cancelled() => Err(status::stopped()),
                observed = observe(&caller, &prefix, &leaders) => observed,
            };
            if let Err(status) = observed {
                // The observer may have disconnected.
                let _ = leaders.send(Err(status)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Result<Response<ResignResponse>, Status> {
        let (caller, request) = Caller::from_request(&self.services, request);
        let leader = request.leader.ok_or_else(status::leader_key_missing)?;
        let header = wait_queue::resign(&caller, leader.key, Revision(leader.rev)).await?;
        Ok(Response::new(ResignResponse { header }))
    }
}

type Leaders = mpsc::Sender<Result<LeaderResponse, Status>>;

/// Sends each new leader of the election, and each value that it proclaims, until the observer disconnects.
async fn observe(caller: &Caller, prefix: &Bytes, leaders: &Leaders) -> Result<(), Status> {
    loop {
        let found = caller.range(first_created(prefix)).await?;
        let header = found.header.unwrap_or_default();
        let (kv, header) = match found.kvs.into_iter().next() {
            Some(kv) => (kv, header),
            None => match first_put(caller, prefix, Revision(header.revision)).await? {
                Some(leader) => leader,
                None => continue,
            },
        };
        let key = kv.key.clone();
        let revision = Revision(header.revision);
        if !send(leaders, header, kv).await {
            return Ok(());
        }
        follow(caller, key, revision + 1, leaders).await?;
    }
}

async fn send(leaders: &Leaders, header: ResponseHeader, kv: KeyValue) -> bool {
    let leader = LeaderResponse {
        header: Some(header),
        kv: Some(kv),
    };
    leaders.send(Ok(leader)).await.is_ok()
}

/// Waits for the first put under `prefix` from revision `since` on.
/// Returns `None` if `since` was compacted, so that the caller must read the keys again.
async fn first_put(
    caller: &Caller,
    prefix: &Bytes,
    since: Revision,
) -> Result<Option<(KeyValue, ResponseHeader)>, Status> {
    let watched = WatchCreateRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        start_revision: since.0,
        ..WatchCreateRequest::default()
    };
    let mut events = caller.watch(vec![watched]).await?;
    while let Some(response) = events.next().await? {
        let mut puts = response
            .events
            .into_iter()
            .filter(|event| event.r#type() == EventType::Put);
        if let Some(kv) = puts.next().and_then(|event| event.kv) {
            // Use the key's own revision, because the response may contain later revisions too.
            let header = ResponseHeader {
                revision: kv.mod_revision,
                ..response.header.unwrap_or_default()
            };
            return Ok(Some((kv, header)));
        }
    }
    Ok(None)
}

/// Sends the values of one leader until its key is deleted.
async fn follow(caller: &Caller, key: Bytes, since: Revision, leaders: &Leaders) -> Result<(), Status> {
    let watched = WatchCreateRequest {
        key,
        start_revision: since.0,
        ..WatchCreateRequest::default()
    };
    let mut events = caller.watch(vec![watched]).await?;
    while let Some(response) = events.next().await? {
        let header = response.header.unwrap_or_default();
        for event in response.events {
            match (event.r#type(), event.kv) {
                (EventType::Put, Some(kv)) => {
                    if !send(leaders, header, kv).await {
                        return Ok(());
                    }
                }
                _ => return Ok(()),
            }
        }
    }
    Ok(())
}
