//! Requests that followers send to the leader on behalf of their clients.

use super::{Shared, keep_alive, lease};
use crate::leadership;
use crate::reply::encode_reply;
use crate::status;
use bytes::Bytes;
use kvstore_core::{Command, LeaseId};
use prost::Message as _;
use proto::raftpb::{
    CheckSoonRequest, CheckSoonResponse, LeaseDeadlinesRequest, LeaseDeadlinesResponse,
    LeaseRemainingRequest, LeaseRemainingResponse, LeaseRenewRequest, LeaseRenewResponse, ProposeManyRequest,
    ProposeManyResponse, ProposeRequest, ProposeResponse, ReadIndexRequest, ReadIndexResponse, leader_server,
};
use tonic::{Request, Response, Status};

/// The peer protocol's Leader service.
#[derive(Clone)]
pub struct LeaderService {
    shared: Shared,
}

impl LeaderService {
    pub fn new(shared: Shared) -> Self {
        Self { shared }
    }
}

fn is_alarm(command: &Bytes) -> bool {
    Command::decode(command.clone()).is_ok_and(|command| command.alarm.is_some())
}

#[tonic::async_trait]
impl leader_server::Leader for LeaderService {
    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        let command = request.into_inner().command;
        if self.shared.is_stopped() && !is_alarm(&command) {
            // This member's state is corrupt, so its response would be wrong. Another member will lead soon.
            return Err(status::not_leader());
        }
        if let Err(rejection) = self.shared.consensus.check_decodable(&command) {
            return Ok(Response::new(encode_reply(Err(rejection), 0)));
        }
        let (reply, index) = self.shared.consensus.propose_as_leader(command).await?;
        self.shared.store.awaited_commit.raise(index);
        Ok(Response::new(encode_reply(reply, index)))
    }

    async fn propose_many(
        &self,
        request: Request<ProposeManyRequest>,
    ) -> Result<Response<ProposeManyResponse>, Status> {
        let commands = request.into_inner().commands;
        if self.shared.is_stopped() && !commands.iter().any(is_alarm) {
            return Err(status::not_leader());
        }
        // A follower of 0.4.0 doesn't check its commands. An empty command changes nothing,
        // and keeps the others in their places.
        let checked =
            commands
                .into_iter()
                .map(|command| match self.shared.consensus.check_decodable(&command) {
                    Ok(()) => command,
                    Err(_) => Bytes::new(),
                });
        let responses = self
            .shared
            .consensus
            .propose_many_as_leader(checked.collect())
            .await?;
        if let Some((_, index)) = responses.iter().flatten().next_back() {
            self.shared.store.awaited_commit.raise(*index);
        }
        let responses = responses.into_iter().map(|response| match response {
            Ok((reply, index)) => encode_reply(reply, index),
            Err(status) => ProposeResponse {
                code: status.code() as i32,
                message: status.message().to_owned(),
                ..ProposeResponse::default()
            },
        });
        Ok(Response::new(ProposeManyResponse {
            answers: responses.collect(),
        }))
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexResponse>, Status> {
        let index = self
            .shared
            .consensus
            .read_index_for(Some(request.into_inner()))
            .await?;
        self.shared.store.awaited_commit.raise(index);
        Ok(Response::new(ReadIndexResponse { index }))
    }

    async fn check_soon(
        &self,
        _request: Request<CheckSoonRequest>,
    ) -> Result<Response<CheckSoonResponse>, Status> {
        if !self.shared.consensus.view().is_leader {
            return Err(status::not_leader());
        }
        self.shared.check_soon.notify_one();
        Ok(Response::new(CheckSoonResponse {}))
    }

    async fn lease_renew(
        &self,
        request: Request<LeaseRenewRequest>,
    ) -> Result<Response<LeaseRenewResponse>, Status> {
        let LeaseRenewRequest { id, more } = request.into_inner();
        let ids: Vec<LeaseId> = std::iter::once(id).chain(more).map(LeaseId).collect();
        let mut ttls = keep_alive::renew_here(&self.shared, &ids).await?.into_iter();
        Ok(Response::new(LeaseRenewResponse {
            ttl: ttls.next().unwrap_or_default(),
            more: ttls.collect(),
        }))
    }

    async fn lease_deadlines(
        &self,
        request: Request<LeaseDeadlinesRequest>,
    ) -> Result<Response<LeaseDeadlinesResponse>, Status> {
        let page = leadership::deadlines_for_peer(&self.shared.consensus, request.into_inner());
        page.await.map(Response::new)
    }

    async fn lease_remaining(
        &self,
        request: Request<LeaseRemainingRequest>,
    ) -> Result<Response<LeaseRemainingResponse>, Status> {
        lease::remaining_here(&self.shared, LeaseId(request.into_inner().id))
            .await
            .map(Response::new)
    }
}
