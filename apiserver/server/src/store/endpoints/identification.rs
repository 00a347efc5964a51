//! Queries the endpoints for their cluster IDs and records which store is ours.
//! The rules are in [`identity`].

use super::{ATTEMPT_TIMEOUT, Endpoint, Endpoints, StoreIdentity, cluster_of, doubled};
use crate::store::identity::{self, ObservedStore};
use crate::store::{StoreError, client, foreign, write};
use bytes::Bytes;
use futures::future::join_all;
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::{PutRequest, RangeRequest};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;

/// How long an endpoint may take to identify its store. The timeout doubles each time it is exceeded.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl Endpoints {
    /// Returns the identity of the store in use, and identifies the store first if necessary.
    pub(in crate::store) async fn identity(&self) -> Result<Arc<StoreIdentity>, StoreError> {
        match self.known() {
            Some(identity) => Ok(identity),
            None => Box::pin(self.reidentify(None)).await,
        }
    }

    /// Identifies the store again, unless another call has replaced the identity `seen` meanwhile.
    pub(in crate::store) async fn reidentify(
        &self,
        seen: Option<&Arc<StoreIdentity>>,
    ) -> Result<Arc<StoreIdentity>, StoreError> {
        let identifications = self.identifications.load(Ordering::Acquire);
        let mut failure = self.identifying.lock().await;
        let known = self.known();
        if let Some(known) = &known
            && seen.is_none_or(|seen| !Arc::ptr_eq(seen, known))
        {
            return Ok(Arc::clone(known));
        }
        if let Some(failure) = *failure
            && self.identifications.load(Ordering::Acquire) != identifications
        {
            return Err(StoreError::Unavailable(failure.to_string()));
        }
        let members = self.members();
        let probed = members.iter().enumerate();
        let late_probes = self.late_probes.load(Ordering::Relaxed);
        let time_limit = doubled(PROBE_TIMEOUT, late_probes);
        let stores = join_all(probed.map(|(index, member)| timeout(time_limit, probe(index, member)))).await;
        let is_late = stores.iter().any(Result::is_err);
        let stores: Vec<(ObservedStore, Option<(Bytes, i64)>)> =
            stores.into_iter().flatten().flatten().collect();
        let seen: Vec<ObservedStore> = stores.iter().map(|(seen, _)| seen.clone()).collect();
        let cluster = known.as_ref().map(|known| known.cluster);
        let decided = identity::decide(&seen, members.len(), cluster.or(self.expected));
        let ours = decided.as_ref().ok().map(|ours| ours.cluster).or(cluster);
        for seen in &seen {
            members[seen.endpoint].record_cluster(seen.cluster, ours);
        }
        *failure = decided.err();
        let is_late = is_late && failure.is_some();
        let late_probes = if is_late { late_probes.saturating_add(1) } else { 0 };
        self.late_probes.store(late_probes, Ordering::Relaxed);
        self.identifications.fetch_add(1, Ordering::Release);
        let ours = decided.map_err(|why| StoreError::Unavailable(why.to_string()))?;
        let (_, record) = stores
            .iter()
            .find(|(seen, _)| seen == ours)
            .expect("the chosen store is among the observed ones");
        let endpoint = &members[ours.endpoint];
        if known.is_none() && ours.used {
            match record {
                Some(_) => foreign::check_namespaces(&endpoint.channel, &self.codec).await?,
                None => foreign::check_all(&endpoint.channel, &self.codec).await?,
            }
        }
        let record = write_record(endpoint, ours, record.as_ref()).await?;
        if cluster != Some(ours.cluster) {
            tracing::info!(cluster = %format!("{:016x}", ours.cluster), "identified the store's cluster");
        }
        let identity = Arc::new(StoreIdentity {
            cluster: ours.cluster,
            record,
        });
        *self.identity.write() = Some(Arc::clone(&identity));
        self.newest_revision.store(0, Ordering::Relaxed);
        self.choose_now(endpoint);
        Ok(identity)
    }
}

/// Reads an endpoint's cluster ID, and its identity record with the revision.
/// Returns `None` if the endpoint doesn't respond.
async fn probe(index: usize, member: &Endpoint) -> Option<(ObservedStore, Option<(Bytes, i64)>)> {
    let mut store = client::kv(member.channel.clone());
    let request = RangeRequest {
        key: Bytes::from_static(identity::KEY.as_bytes()),
        ..RangeRequest::default()
    };
    let response = store.range(request).await.ok()?.into_inner();
    let record = response.kvs.into_iter().next();
    let used = record.is_some() || {
        let request = RangeRequest {
            key: Bytes::from_static(b"/registry/"),
            range_end: Bytes::from_static(b"/registry0"),
            limit: 1,
            keys_only: true,
            ..RangeRequest::default()
        };
        !store.range(request).await.ok()?.into_inner().kvs.is_empty()
    };
    let seen = ObservedStore {
        endpoint: index,
        cluster: cluster_of(response.header.as_ref()),
        lineage: record
            .as_ref()
            .map(|kv| identity::ids(&kv.value))
            .unwrap_or_default(),
        used,
    };
    Some((seen, record.map(|kv| (kv.value, kv.mod_revision))))
}

/// Writes the identity record unless it already names this cluster ID. Returns the record.
async fn write_record(
    member: &Endpoint,
    ours: &ObservedStore,
    record: Option<&(Bytes, i64)>,
) -> Result<Bytes, StoreError> {
    if let Some((record, _)) = record
        && ours.lineage.first() == Some(&ours.cluster)
    {
        return Ok(record.clone());
    }
    let text = Bytes::from(identity::record(ours.cluster, &ours.lineage));
    let put = PutRequest {
        key: Bytes::from_static(identity::KEY.as_bytes()),
        value: text.clone(),
        ..PutRequest::default()
    };
    let expected = record.map_or(0, |(_, revision)| *revision);
    let request = client::guarded(identity::KEY, expected, Op::RequestPut(put));
    let mut store = client::kv(member.channel.clone());
    let written = timeout(ATTEMPT_TIMEOUT, store.txn(request)).await;
    let response = written
        .map_err(|_| StoreError::Unavailable("timed out waiting for a response".to_owned()))??
        .into_inner();
    // A conflict usually means that another replica wrote the same record.
    // Otherwise the caller must identify the store again.
    if response.succeeded || write::found_by(&response, 0).is_some_and(|kv| kv.value == text) {
        Ok(text)
    } else {
        Err(StoreError::Unavailable(
            "the store's identity record was changed concurrently".to_owned(),
        ))
    }
}
