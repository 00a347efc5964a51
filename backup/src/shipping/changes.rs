//! Ships the store's changes: a watch fills a bounded buffer, which is uploaded every few seconds.
//!
//! If the buffer is full, the watch ends, and later resumes where it was.
//! If the store has compacted that revision by then, a new full backup follows.
//!
//! A change has the time at which this server saw it. So for a time at which it was behind, a restore gives an earlier
//! state.

use super::{Shipper, fingerprint};
use crate::layout::{self, Batch, Changes, Segment};
use crate::progress::{self, Work};
use crate::sealed::Series;
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt as _;
use jiff::Timestamp;
use parking_lot::Mutex;
use prost::Message as _;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use std::io::Write as _;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use support::Random;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

/// The interval between uploads.
const UPLOAD_INTERVAL: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(250);
const BUFFER_BYTES: usize = 16 << 20;
/// One revision can delete many keys.
const MAX_MESSAGE_BYTES: usize = 128 << 20;
/// A member that sends nothing for this long is cut off, because the turn's Lease changes more often.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const RECORD_INTERVAL: Duration = Duration::from_secs(30);
/// After failures for this long, another server may try.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(120);

/// The revisions after `from` up to `to`, which haven't been taken for an upload.
#[derive(Default)]
struct Buffer {
    from: i64,
    to: i64,
    batches: Vec<Batch>,
    bytes: usize,
}

enum End {
    /// The buffer is full, or the store has stopped sending.
    Paused,
    Compacted,
    OtherCluster,
}

/// Ships all revisions after `shipped`, or after the next snapshot.
/// Returns when the keys or the store have changed.
pub(super) async fn ship(shipper: &Shipper<'_>, shipped: Option<i64>) -> anyhow::Result<()> {
    let start = shipped.unwrap_or_default();
    let buffer = Mutex::new(Buffer {
        from: start,
        to: start,
        ..Buffer::default()
    });
    tokio::select! {
        ended = collect(shipper, &buffer, shipped.is_none()) => ended,
        ended = upload(shipper, &buffer) => ended,
    }
}

async fn collect(shipper: &Shipper<'_>, buffer: &Mutex<Buffer>, mut has_gap: bool) -> anyhow::Result<()> {
    let mut member = 0;
    loop {
        sleep(RETRY_DELAY).await;
        {
            let mut buffer = buffer.lock();
            let snapshot = shipper.snapshot.load(SeqCst);
            if has_gap && snapshot <= buffer.to {
                shipper.needs_full.store(true, SeqCst);
            } else if has_gap && buffer.batches.is_empty() {
                (buffer.from, buffer.to, has_gap) = (snapshot, snapshot, false);
            }
            if has_gap || buffer.bytes >= BUFFER_BYTES {
                continue;
            }
        }
        let channel = shipper.source.member(member)?;
        match watch(channel, shipper.cluster, buffer).await {
            Ok(End::Paused) => {}
            Ok(End::Compacted) => has_gap = true,
            Ok(End::OtherCluster) => return Ok(()),
            Err(error) => {
                tracing::debug!(
                    error = format!("{error:#}"),
                    "failed to watch the store for backups"
                );
                member += 1;
            }
        }
    }
}

async fn watch(channel: Channel, cluster: u64, buffer: &Mutex<Buffer>) -> anyhow::Result<End> {
    let start_revision = buffer.lock().to + 1;
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision,
            ..WatchCreateRequest::default()
        })),
    };
    let requests = futures::stream::iter([create]).chain(futures::stream::pending());
    let mut client = WatchClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let mut responses = timeout(WATCH_IDLE_TIMEOUT, client.watch(requests))
        .await??
        .into_inner();
    loop {
        let response = timeout(WATCH_IDLE_TIMEOUT, responses.message())
            .await??
            .context("the watch has ended")?;
        if response.header.is_some_and(|header| header.cluster_id != cluster) {
            return Ok(End::OtherCluster);
        }
        if response.compact_revision > 0 {
            return Ok(End::Compacted);
        }
        ensure!(
            !response.canceled,
            "the watch was cancelled: {}",
            response.cancel_reason
        );
        let Some(last) = response.events.last().and_then(|event| event.kv.as_ref()) else {
            continue;
        };
        let mut buffer = buffer.lock();
        buffer.to = last.mod_revision;
        let batch = Batch {
            millisecond: Timestamp::now().as_millisecond(),
            events: response.events,
        };
        buffer.bytes += batch.encoded_len();
        buffer.batches.push(batch);
        if buffer.bytes >= BUFFER_BYTES {
            return Ok(End::Paused);
        }
    }
}

async fn upload(shipper: &Shipper<'_>, buffer: &Mutex<Buffer>) -> anyhow::Result<()> {
    let passphrase = shipper.settings.passphrase.clone();
    let mut series =
        tokio::task::spawn_blocking(move || Series::new(&passphrase, &Random::from_os())).await??;
    let mut taken_at = Instant::now();
    let mut recorded = None::<Instant>;
    loop {
        sleep(RETRY_DELAY).await;
        let Buffer {
            from, to, batches, ..
        } = {
            let mut buffer = buffer.lock();
            if buffer.batches.is_empty()
                || taken_at.elapsed() < UPLOAD_INTERVAL && buffer.bytes < BUFFER_BYTES
            {
                continue;
            }
            let empty = Buffer {
                from: buffer.to,
                to: buffer.to,
                ..Buffer::default()
            };
            std::mem::replace(&mut *buffer, empty)
        };
        taken_at = Instant::now();
        if fingerprint(&shipper.source.contents()?, &shipper.secrets) != shipper.keys {
            return Ok(());
        }
        let time = |batch: Option<&Batch>| layout::ceil_to_second(batch.map_or(0, |batch| batch.millisecond));
        let segment = Segment {
            from,
            to,
            time: time(batches.first()),
        };
        let reached = time(batches.last());
        let name = layout::changes_prefix(shipper.cluster, shipper.keys) + &segment.name();
        let sealed = seal(
            &mut series,
            Changes {
                name: name.clone(),
                batches,
            },
        )?;
        let version = loop {
            let error = match shipper.bucket.put(&name, sealed.clone()).await {
                Ok(version) => break version,
                Err(error) => error,
            };
            if taken_at.elapsed() > FAILURE_TIMEOUT {
                return Err(error);
            }
            progress::failed(shipper.client, Work::Changes, shipper.source.name(), &error).await;
            recorded = None;
            sleep(UPLOAD_INTERVAL).await;
        };
        shipper.audit.trust(name, version);
        shipper.shipped.store(to, SeqCst);
        if !shipper.is_restorable.load(SeqCst) {
            recorded = None;
        } else if recorded.is_none_or(|recorded| recorded.elapsed() > RECORD_INTERVAL) {
            // If this fails, the next upload tries again.
            let recording = timeout(
                UPLOAD_INTERVAL,
                progress::succeeded(shipper.client, Work::Changes, reached),
            );
            recorded = matches!(recording.await, Ok(Ok(()))).then(Instant::now);
        }
    }
}

fn seal(series: &mut Series, changes: Changes) -> anyhow::Result<Bytes> {
    let mut out = GzEncoder::new(series.sealer(Vec::new())?, Compression::fast());
    out.write_all(&changes.encode_to_vec())?;
    Ok(out.finish()?.finish()?.into())
}
