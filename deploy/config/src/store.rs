//! Records that a cluster's machines share through the store.
//! They aren't API objects, because dedicated store members have no access to the API.

use crate::configuration::store_tls;
use crate::flags::Server;
use crate::identity::{self, Identity, NAMESPACE_KEY};
use crate::members;
use crate::store_error::StoreError;
use anyhow::Context as _;
use apiserver_server::Codec;
use bytes::Bytes;
use futures::future::BoxFuture;
use kvstore_backup_cli::{is_transient, repeat_while};
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, MemberListRequest, PutRequest, RangeRequest,
    RangeResponse, RequestOp, TxnRequest,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use support::Env;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// The record of which server may restart or upgrade now.
pub const TURN: &str = "/registry/trireme/upgrade";
/// The rotation of keys that is in progress.
pub const ROTATION: &str = "/registry/trireme/rotation";
/// The release that `trireme apply` has ordered.
pub const ORDER: &str = "/registry/trireme/release";
/// Below this prefix, each server notes how it has carried out that order.
pub const UPGRADES: &str = "/registry/trireme/upgrades/";

/// Timeout for one request to one member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a linearizable read is repeated. etcd fails the reads that are pending when its leader changes.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Page size for listing keys. A key may have a few hundred bytes, and a response is limited to a few MiB.
const PAGE: i64 = 2000;
/// Page size for reading values, each of which may have more than a MiB.
const PAGE_OF_VALUES: i64 = 100;

/// A record and the revision at which it was written.
pub struct StoreEntry<T> {
    pub key: String,
    pub content: T,
    pub revision: i64,
}

type Visitor<'a> = &'a mut (dyn FnMut(&str, &Bytes) + Send);

pub struct StoreClient {
    /// Channels to the store members, with their addresses.
    members: Vec<(String, Channel)>,
}

impl StoreClient {
    /// Creates a store client from a server's configuration.
    pub fn new(env: &Env, server: &Server) -> anyhow::Result<Self> {
        let options = server.apiserver(&members::known(&server.keys.pki)?)?;
        let tls = store_tls(&options)?;
        let member = |endpoint: String| {
            let channel = trireme_grpc::grpc_channel(env, &endpoint, tls.clone());
            (endpoint, channel)
        };
        Ok(Self {
            members: options.stores.into_iter().map(member).collect(),
        })
    }

    /// Reads a record from the first member that responds.
    /// The read isn't linearizable, so it may be slightly stale.
    ///
    /// # Errors
    /// Fails if no member responds, or the record can't be decoded, for example because another
    /// release wrote it.
    pub async fn read<T: DeserializeOwned>(&self, key: &str) -> anyhow::Result<Option<StoreEntry<T>>> {
        Ok(self.range(key, Vec::new()).await?.pop())
    }

    /// Reads a record with a linearizable read. Returns it with its revision, for [`StoreClient::replace`].
    ///
    /// # Errors
    /// Fails without a quorum, or if the record is damaged. That error calls it `what`.
    pub async fn get<T: DeserializeOwned>(&self, key: &str, what: &str) -> anyhow::Result<Option<(T, i64)>> {
        let Some(entry) = self.bytes(key).await? else {
            return Ok(None);
        };
        let record = serde_json::from_slice(&entry.content).with_context(|| format!("{what} is damaged"))?;
        Ok(Some((record, entry.revision)))
    }

    /// Reads all records below `prefix`, which must end in a slash.
    /// The prefix is stripped from the returned keys.
    pub async fn below<T: DeserializeOwned>(&self, prefix: &str) -> anyhow::Result<Vec<StoreEntry<T>>> {
        self.range(prefix, after(prefix)).await
    }

    async fn range<T: DeserializeOwned>(
        &self,
        key: &str,
        end: Vec<u8>,
    ) -> anyhow::Result<Vec<StoreEntry<T>>> {
        let found = self.stale_range(key, end);
        let note = |kv: proto::mvccpb::KeyValue| {
            let full = String::from_utf8_lossy(&kv.key).into_owned();
            Ok(StoreEntry {
                key: full.strip_prefix(key).unwrap_or(&full).to_owned(),
                content: serde_json::from_slice(&kv.value)?,
                revision: kv.mod_revision,
            })
        };
        found.await?.kvs.into_iter().map(note).collect()
    }

    fn stale_range<'a>(&'a self, key: &'a str, end: Vec<u8>) -> BoxFuture<'a, anyhow::Result<RangeResponse>> {
        Box::pin(async move {
            let found = self.send(|mut client| {
                let request = RangeRequest {
                    key: key.to_owned().into(),
                    range_end: end.clone().into(),
                    serializable: true,
                    ..RangeRequest::default()
                };
                async move { client.range(request).await }
            });
            found.await
        })
    }

    /// Writes a record, replacing an existing one.
    pub async fn write(&self, key: &str, content: &impl Serialize) -> anyhow::Result<()> {
        self.write_bytes(key, serde_json::to_vec(content)?).await
    }

    fn write_bytes<'a>(&'a self, key: &'a str, value: Vec<u8>) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            self.send(|mut client| {
                let request = put(key, &value);
                async move { client.put(request).await }
            })
            .await
            .map(drop)
        })
    }

    /// Writes a record if its current revision is `revision`, where 0 means that it doesn't exist.
    /// Returns whether it was written.
    ///
    /// # Errors
    /// Fails if no member responds. The write may still have happened.
    pub async fn replace(&self, key: &str, revision: i64, content: &impl Serialize) -> anyhow::Result<bool> {
        self.replace_bytes(key, revision, &serde_json::to_vec(content)?)
            .await
    }

    /// Like [`StoreClient::replace`], but writes raw bytes, for values that the API server owns.
    pub fn replace_bytes<'a>(
        &'a self,
        key: &'a str,
        revision: i64,
        value: &'a [u8],
    ) -> BoxFuture<'a, anyhow::Result<bool>> {
        Box::pin(async move {
            let answer = self.send(|mut client| {
                let request = TxnRequest {
                    compare: vec![Compare {
                        result: CompareResult::Equal.into(),
                        target: CompareTarget::Mod.into(),
                        key: key.to_owned().into(),
                        target_union: Some(TargetUnion::ModRevision(revision)),
                        ..Compare::default()
                    }],
                    success: vec![RequestOp {
                        request: Some(Request::RequestPut(put(key, value))),
                    }],
                    failure: Vec::new(),
                };
                async move { client.txn(request).await }
            });
            Ok(answer.await?.succeeded)
        })
    }

    /// Removes a record, and with `and_below` also all records below its key.
    pub fn remove<'a>(&'a self, key: &'a str, and_below: bool) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            let delete = |key: &str, end: Vec<u8>| RequestOp {
                request: Some(Request::RequestDeleteRange(DeleteRangeRequest {
                    key: key.to_owned().into(),
                    range_end: end.into(),
                    ..DeleteRangeRequest::default()
                })),
            };
            // One range for both would include siblings such as `KEY-x`.
            let mut success = vec![delete(key, Vec::new())];
            let below = format!("{key}/");
            success.extend(and_below.then(|| delete(&below, after(&below))));
            self.send(|mut client| {
                let request = TxnRequest {
                    success: success.clone(),
                    ..TxnRequest::default()
                };
                async move { client.txn(request).await }
            })
            .await
            .map(drop)
        })
    }

    /// Lists all keys below `prefix`, which must end in a slash, with linearizable reads.
    ///
    /// # Errors
    /// Fails if no member responds, or there is no quorum.
    pub fn keys<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, anyhow::Result<Vec<String>>> {
        Box::pin(async move {
            let mut keys = Vec::new();
            self.scan(prefix, true, &mut |key, _| keys.push(key.to_owned()))
                .await?;
            Ok(keys)
        })
    }

    /// Like [`StoreClient::keys`], but passes each key with its raw value to `visit`.
    pub fn visit<'a>(&'a self, prefix: &'a str, visit: Visitor<'a>) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(self.scan(prefix, false, visit))
    }

    async fn scan(&self, prefix: &str, keys_only: bool, visit: Visitor<'_>) -> anyhow::Result<()> {
        let mut start = prefix.as_bytes().to_vec();
        loop {
            let page = self.send_read(|client| {
                let request = RangeRequest {
                    key: start.clone().into(),
                    range_end: after(prefix).into(),
                    limit: if keys_only { PAGE } else { PAGE_OF_VALUES },
                    keys_only,
                    ..RangeRequest::default()
                };
                async move { client.max_decoding_message_size(usize::MAX).range(request).await }
            });
            let page = page.await?;
            for kv in &page.kvs {
                visit(&String::from_utf8_lossy(&kv.key), &kv.value);
            }
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => start = [&last.key[..], &[0]].concat(),
                None => return Ok(()),
            }
        }
    }

    /// Reads the raw value of a key with a linearizable read.
    pub fn bytes<'a>(&'a self, key: &'a str) -> BoxFuture<'a, anyhow::Result<Option<StoreEntry<Bytes>>>> {
        Box::pin(async move {
            let found = self.send_read(|mut client| {
                let request = RangeRequest {
                    key: key.to_owned().into(),
                    ..RangeRequest::default()
                };
                async move { client.range(request).await }
            });
            let note = |kv: proto::mvccpb::KeyValue| StoreEntry {
                key: key.to_owned(),
                content: kv.value,
                revision: kv.mod_revision,
            };
            Ok(found.await?.kvs.into_iter().next().map(note))
        })
    }

    /// Reads the identity of the cluster that the store holds. It needs a quorum.
    pub async fn identity(&self, codec: &Codec) -> anyhow::Result<Identity> {
        if let Some(record) = self.bytes(identity::KEY).await? {
            return Ok(Identity::from_stored(Some(&record.content), None)?);
        }
        let namespace = self.bytes(NAMESPACE_KEY).await?;
        let namespace = namespace.map(|entry| codec.open(NAMESPACE_KEY.as_bytes(), &entry.content));
        Ok(Identity::from_stored(None, namespace.transpose()?.as_deref())?)
    }

    /// Returns the peer URLs of all members. Like [`StoreClient::read`], it needs no quorum.
    pub fn peer_urls(&self) -> BoxFuture<'_, anyhow::Result<Vec<String>>> {
        Box::pin(async move {
            let request = |mut client: ClusterClient<Channel>| async move {
                client
                    .member_list(MemberListRequest { linearizable: false })
                    .await
            };
            let result = self.try_members(ClusterClient::new, &request).await;
            let members = result.map_err(|error| error.last)?.members;
            Ok(members.into_iter().flat_map(|member| member.peer_ur_ls).collect())
        })
    }

    /// Compacts the store at its current revision, which discards all earlier values.
    pub async fn compact(&self) -> anyhow::Result<()> {
        let newest = self.send_read(|mut client| async move {
            let request = RangeRequest {
                key: "/".into(),
                count_only: true,
                ..RangeRequest::default()
            };
            client.range(request).await
        });
        let revision = newest
            .await?
            .header
            .context("the store's response has no header")?
            .revision;
        let compacted = self.send(|mut client| async move {
            let request = CompactionRequest {
                revision,
                physical: false,
            };
            match client.compact(request).await {
                // Somebody else has compacted this revision.
                Err(status) if status.code() == Code::OutOfRange => Ok(Response::new(())),
                result => result.map(|response| response.map(drop)),
            }
        });
        compacted.await
    }

    /// Sends a request to each member in turn until one succeeds. A write may therefore be applied twice.
    async fn send<T, F>(&self, request: impl Fn(KvClient<Channel>) -> F) -> anyhow::Result<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let result = self.try_members(KvClient::new, &request).await;
        result.map_err(|error| error.last.into())
    }

    /// Like [`StoreClient::send`], but begins again during an election.
    async fn send_read<T, F>(&self, request: impl Fn(KvClient<Channel>) -> F) -> anyhow::Result<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let may_pass = |error: &MembersError| error.is_transient;
        let result = repeat_while(ELECTION_TIMEOUT, may_pass, || {
            self.try_members(KvClient::new, &request)
        })
        .await;
        result.map_err(|error| error.last.into())
    }

    async fn try_members<C, T, F>(
        &self,
        client: fn(Channel) -> C,
        request: &impl Fn(C) -> F,
    ) -> Result<T, MembersError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut error = MembersError {
            last: StoreError::NoMembers,
            is_transient: false,
        };
        for (endpoint, channel) in &self.members {
            match timeout(REQUEST_TIMEOUT, request(client(channel.clone()))).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => {
                    error.is_transient |= is_transient(&status);
                    error.last = StoreError::from_status(endpoint, &status);
                }
                Err(_) => error.last = StoreError::timeout(endpoint, REQUEST_TIMEOUT),
            }
        }
        Err(error)
    }
}

/// A request has failed at every member.
struct MembersError {
    last: StoreError,
    /// Whether the failure of any member may end with an election.
    is_transient: bool,
}

fn put(key: &str, value: &[u8]) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.to_vec().into(),
        ..PutRequest::default()
    }
}

/// Returns the exclusive end of the key range with this prefix. `prefix` must end in a slash.
fn after(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

#[cfg(test)]
mod tests {
    use super::{Channel, KvClient, Response, Status, StoreClient};
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn a_read_is_repeated_after_a_change_of_the_leader_and_a_write_is_not() {
        // The channel is never used, so it doesn't connect.
        let channel = Channel::from_static("http://member.invalid").connect_lazy();
        let store = StoreClient {
            members: vec![("member".to_owned(), channel)],
        };
        let has_failed = Cell::new(false);
        let request = |_: KvClient<Channel>| {
            std::future::ready(if has_failed.replace(true) {
                Ok(Response::new(()))
            } else {
                Err(Status::unavailable("etcdserver: leader changed"))
            })
        };
        assert!(store.send_read(request).await.is_ok());
        has_failed.set(false);
        assert!(store.send(request).await.is_err());
    }
}
