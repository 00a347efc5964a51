//! Unary calls to the store. Writes are in [`super::write`].

use super::endpoints::{Endpoint, Endpoints};
use super::{Codec, Connectivity, EncryptionProviders, StoreError};
use crate::config::StoreConfig;
use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::{
    CompactionRequest, Compare, LeaseGrantRequest, LeaseKeepAliveRequest, RangeRequest, RangeResponse,
    RequestOp, ResponseHeader, StatusRequest, TxnRequest,
};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;
use support::SharedCall;
use support::shortcut::GrpcChannel;
use support::{Env, InjectedBug};
use tokio::sync::{OnceCell, watch};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use trireme_telemetry::traces::{self, Span};

/// The gRPC message limit. It is large, because a range response holds a whole page of objects of
/// up to 1.5 MiB each.
pub(super) const MAX_MESSAGE_BYTES: usize = 1 << 30;

/// A key with its decrypted value and the revision that wrote it.
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub key: Bytes,
    pub value: Bytes,
    pub mod_revision: i64,
    /// The ID of the lease that the key is attached to, or 0.
    pub lease: i64,
    /// Whether the `EncryptionConfiguration` now asks for another key than the value has.
    pub is_stale: bool,
}

/// A page of a range at one revision.
#[derive(Debug, Clone)]
pub(crate) struct Page {
    pub items: Vec<Stored>,
    /// The store's current revision when the page was read, not the requested one.
    pub revision: i64,
    /// The number of keys in the whole requested range, including this page.
    pub count: i64,
}

/// A client of the store that fails over between its members.
pub(crate) struct StoreClient {
    pub(super) endpoints: Endpoints,
    progress: OnceCell<bool>,
    shared_revision: SharedCall<Result<i64, StoreError>>,
    /// The known compaction revision. The history before it is gone.
    compacted: AtomicI64,
    pub(super) injected_bug: InjectedBug,
    /// Whether writes name their authors. Only a history has a use for that.
    pub(super) notes_authors: AtomicBool,
}

impl StoreClient {
    /// Creates a client. `more_keys` can decrypt values in addition to the configured key.
    pub(crate) fn new(config: &StoreConfig, more_keys: &[[u8; 32]], env: &Env) -> Self {
        let keys: Vec<[u8; 32]> = config.encryption_key.iter().chain(more_keys).copied().collect();
        Self {
            endpoints: Endpoints::new(config, Codec::new(&keys, env.random.clone()), env),
            progress: OnceCell::new(),
            shared_revision: SharedCall::default(),
            compacted: AtomicI64::new(0),
            injected_bug: env.injected_bug,
            notes_authors: AtomicBool::new(false),
        }
    }

    /// Encrypts values as an `EncryptionConfiguration` says.
    pub(crate) fn with_providers(mut self, providers: EncryptionProviders) -> Self {
        self.endpoints.codec = self.endpoints.codec.with_providers(providers);
        self
    }

    /// Pins the cluster ID of the store, so that the client rejects the stores of other clusters.
    pub(crate) fn expecting(mut self, cluster: Option<u64>) -> Self {
        self.endpoints.expected = cluster;
        self
    }

    /// Returns the cluster ID of the store in use. See [`Endpoints::cluster`].
    pub(crate) fn cluster(&self) -> Option<u64> {
        self.endpoints.cluster()
    }

    /// Returns the IDs of the stores that a restore or a quorum reset has replaced with this one, as words.
    pub(crate) fn predecessors(&self) -> Option<Bytes> {
        self.endpoints.predecessors()
    }

    /// Subscribes to the number of times that the store's revision has gone back, as after a restore that
    /// kept the cluster ID. What was read before such a time may never have happened.
    pub(crate) fn rewinds(&self) -> watch::Receiver<u64> {
        self.endpoints.rewinds.subscribe()
    }

    pub(crate) fn codec(&self) -> &Codec {
        &self.endpoints.codec
    }

    pub(crate) fn connectivity(&self) -> &Connectivity {
        &self.endpoints.connectivity
    }

    /// Completes only if the store turns out to hold another API server's data.
    pub(crate) async fn foreign_data(&self) -> StoreError {
        loop {
            match self.endpoints.identity().await {
                Ok(_) => return std::future::pending().await,
                Err(error @ StoreError::ForeignData(_)) => return error,
                Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
            }
        }
    }

    /// Describes the endpoints that belong to another cluster's store. Empty if there are none.
    pub(crate) fn foreign_endpoints(&self) -> String {
        self.endpoints.foreign_endpoints()
    }

    /// Returns each member's address and a channel to it.
    pub(crate) fn members(&self) -> Vec<(String, Channel)> {
        let members = self.endpoints.members();
        let parts = |member: &Arc<Endpoint>| (member.address.clone(), member.channel.clone());
        members.iter().map(parts).collect()
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, StoreError> {
        self.range_within(request, MAX_MESSAGE_BYTES).await
    }

    async fn range_within(
        &self,
        request: RangeRequest,
        max_bytes: usize,
    ) -> Result<RangeResponse, StoreError> {
        let call = self.endpoints.attempt_read(&request, |channel, _| {
            let request = requiring_leader(request.clone());
            async move {
                kv(channel)
                    .max_decoding_message_size(max_bytes)
                    .range(request)
                    .await
            }
        });
        let response = traced("etcdserverpb.KV/Range", Box::pin(call)).await?;
        self.connectivity().confirmed();
        Ok(response)
    }

    /// Reads one key linearizably. Also returns the store's revision.
    pub(crate) async fn get(&self, key: &str) -> Result<(Option<Stored>, i64), StoreError> {
        let response = self
            .range(RangeRequest {
                key: bytes_of(key),
                ..Default::default()
            })
            .await?;
        let revision = revision_of(response.header.as_ref());
        let stored = response
            .kvs
            .into_iter()
            .next()
            .map(|kv| self.endpoints.codec.read(kv));
        Ok((stored, revision))
    }

    /// Returns the revision at which the key was created, if it exists.
    pub(crate) async fn creation_of(&self, key: &str) -> Result<Option<i64>, StoreError> {
        let request = RangeRequest {
            key: bytes_of(key),
            keys_only: true,
            ..Default::default()
        };
        Ok(self
            .range(request)
            .await?
            .kvs
            .first()
            .map(|kv| kv.create_revision))
    }

    /// Returns the store's current revision, confirmed by its quorum.
    pub(crate) async fn current_revision(&self) -> Result<i64, StoreError> {
        let request = RangeRequest {
            key: Bytes::from_static(b"/registry/health"),
            count_only: true,
            ..Default::default()
        };
        Ok(revision_of(self.range(request).await?.header.as_ref()))
    }

    /// Like [`Self::current_revision`], but concurrent calls share a request.
    /// So a call may take two round trips.
    pub(crate) async fn shared_revision(&self) -> Result<i64, StoreError> {
        // Requests that have arrived meanwhile are read first, and join.
        let gathered = tokio::task::yield_now();
        self.shared_revision
            .run_after(gathered, self.current_revision())
            .await
    }

    /// Reads up to `limit` keys (0: all) in `[start, end)` at `revision` (0: the current one).
    pub(crate) async fn list(
        &self,
        start: &[u8],
        end: &[u8],
        limit: i64,
        revision: i64,
    ) -> Result<Page, StoreError> {
        self.list_within(start, end, limit, revision, MAX_MESSAGE_BYTES)
            .await
    }

    /// Like [`Self::list`], but fails with [`StoreError::TooLarge`] instead of receiving more
    /// than `max_bytes`.
    pub(super) async fn list_within(
        &self,
        start: &[u8],
        end: &[u8],
        limit: i64,
        revision: i64,
        max_bytes: usize,
    ) -> Result<Page, StoreError> {
        let request = RangeRequest {
            key: Bytes::copy_from_slice(start),
            range_end: Bytes::copy_from_slice(end),
            limit,
            revision,
            ..Default::default()
        };
        let response = self.range_within(request, max_bytes).await?;
        let items = response
            .kvs
            .into_iter()
            .map(|kv| self.endpoints.codec.read(kv))
            .collect();
        Ok(Page {
            items,
            revision: revision_of(response.header.as_ref()),
            count: response.count,
        })
    }

    /// Returns the highest `mod_revision` in `[start, end)`, the number of keys, and the store's revision.
    /// This shows whether a cache is up to date if the store doesn't support progress requests.
    pub(crate) async fn newest(&self, start: &[u8], end: &[u8]) -> Result<(i64, i64, i64), StoreError> {
        let response = self
            .range(RangeRequest {
                key: Bytes::copy_from_slice(start),
                range_end: Bytes::copy_from_slice(end),
                limit: 1,
                keys_only: true,
                sort_order: SortOrder::Descend.into(),
                sort_target: SortTarget::Mod.into(),
                ..Default::default()
            })
            .await?;
        let newest = response.kvs.first().map_or(0, |kv| kv.mod_revision);
        Ok((newest, response.count, revision_of(response.header.as_ref())))
    }

    pub(crate) async fn grant_lease(&self, ttl: Duration) -> Result<i64, StoreError> {
        let seconds = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX);
        let request = LeaseGrantRequest { ttl: seconds, id: 0 };
        let response = self
            .endpoints
            .attempt(|channel, _| async move { LeaseClient::new(channel).lease_grant(request).await })
            .await?;
        Ok(response.id)
    }

    /// Returns `false` if the lease has expired.
    pub(crate) async fn renew_lease(&self, id: i64) -> Result<bool, StoreError> {
        let renew = |channel, _| async move {
            let requests = futures::stream::iter([LeaseKeepAliveRequest { id }]);
            let mut responses = LeaseClient::new(channel).lease_keep_alive(requests).await?;
            let response = responses.get_mut().message().await?;
            let response = response.ok_or_else(|| tonic::Status::unavailable("the stream has ended"))?;
            Ok(responses.map(|_| response))
        };
        Ok(self.endpoints.attempt(renew).await?.ttl > 0)
    }

    /// Returns the known compaction revision. All replicas reject lists at earlier revisions, even if their
    /// watch caches still hold those revisions.
    pub(crate) fn compacted(&self) -> i64 {
        self.compacted.load(Ordering::Relaxed)
    }

    pub(super) fn is_compacted_to(&self, revision: i64) {
        self.compacted.fetch_max(revision, Ordering::Relaxed);
    }

    pub(super) fn forget_compaction(&self) {
        self.compacted.store(0, Ordering::Relaxed);
    }

    pub(crate) async fn compact(&self, revision: i64) -> Result<(), StoreError> {
        let request = CompactionRequest {
            revision,
            physical: false,
        };
        match self
            .endpoints
            .attempt(|channel, _| async move { kv(channel).compact(request).await })
            .await
        {
            // `Compacted` means that another replica has compacted this revision already.
            Ok(_) | Err(StoreError::Compacted) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether [`StoreClient::supports_progress`] has already returned true.
    pub(crate) fn knows_progress(&self) -> bool {
        self.progress.get() == Some(&true)
    }

    /// Whether the store's progress notifications are reliable. As upstream, this needs etcd 3.4.31 or later
    /// in 3.4, or 3.5.13 or later (storage/feature/feature_support_checker.go).
    pub(crate) async fn supports_progress(&self) -> bool {
        let supported = self
            .progress
            .get_or_try_init(|| async {
                let status = self
                    .endpoints
                    .attempt(|channel, _| async move {
                        MaintenanceClient::new(channel).status(StatusRequest {}).await
                    })
                    .await?;
                Ok::<_, StoreError>(progress_is_exact(&status.version))
            })
            .await;
        matches!(supported, Ok(true))
    }
}

/// Runs a store call with all its retries in one trace span.
/// The call is boxed to save stack space, because it is awaited deep inside a request handler.
pub(super) async fn traced<T, F: Future<Output = Result<T, StoreError>>>(
    method: &'static str,
    call: Pin<Box<F>>,
) -> Result<T, StoreError> {
    let span = Span::for_call(method);
    let result = span.run(call).await;
    if let Err(error) = &result {
        span.fail(error.to_string());
    }
    result
}

fn progress_is_exact(version: &str) -> bool {
    let mut parts = version
        .split(['.', '-', '+'])
        .map(|part| part.parse::<u32>().unwrap_or(0));
    let version = (
        parts.next().unwrap_or(0),
        parts.next().unwrap_or(0),
        parts.next().unwrap_or(0),
    );
    version >= (3, 5, 13) || ((3, 4, 31)..(3, 5, 0)).contains(&version)
}

pub(super) fn kv(channel: impl Into<GrpcChannel>) -> KvClient<GrpcChannel> {
    KvClient::new(channel.into())
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// Marks a request so that a member without a leader rejects it at once, without executing it.
pub(super) fn requiring_leader<T>(message: T) -> tonic::Request<T> {
    let mut request = traces::request(message);
    let yes = MetadataValue::from_static("true");
    request.metadata_mut().insert("hasleader", yes);
    request
}

pub(super) fn guarded(key: &str, expected: i64, success: Op) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: bytes_of(key),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::ModRevision(expected)),
    };
    let read = RangeRequest {
        key: bytes_of(key),
        ..Default::default()
    };
    TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp {
            request: Some(success),
        }],
        failure: vec![RequestOp {
            request: Some(Op::RequestRange(read)),
        }],
    }
}

pub(super) fn bytes_of(key: &str) -> Bytes {
    Bytes::copy_from_slice(key.as_bytes())
}

pub(super) fn revision_of(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

#[cfg(test)]
mod tests {
    use super::progress_is_exact;

    #[test]
    fn progress_requests_are_trusted_from_the_versions_upstream_trusts() {
        for (version, exact) in [
            ("3.4.23", false),
            ("3.4.31", true),
            ("3.5.1", false),
            ("3.5.13", true),
            ("3.6.0-rc.1", true),
        ] {
            assert_eq!(progress_is_exact(version), exact, "{version}");
        }
    }
}
