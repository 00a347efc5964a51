//! Watch: each client stream is served by its own task. Responses are encoded once for all watchers that
//! receive the same events, so the method is served separately from the generated tonic service.

use super::watch_responses;
use super::watch_stream::{StreamOptions, serve};
use super::{Shared, requires_leader};
use crate::auth::Origin;
use crate::encoded::{Encoded, EncodedCodec};
use crate::route::Route;
use crate::status;
use futures::future::ready;
use futures::stream;
use http::Request as HttpRequest;
use proto::etcdserverpb::WatchRequest;
use std::pin::pin;
use std::sync::Arc;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Request, Response, Status, Streaming};
use tower::service_fn;

/// The only method of etcd's Watch service.
pub const PATH: &str = "/etcdserverpb.Watch/Watch";

/// The tower service for `Watch.Watch`, for requests of at most `limit` bytes.
pub fn watch_method(shared: Shared, limit: usize) -> Route {
    Route::new(service_fn(move |request: HttpRequest<Body>| {
        let shared = shared.clone();
        async move {
            // tonic only decodes the requests. The responses bypass it, because it needs each one as a whole.
            let mut responses = None;
            let handler = service_fn(|request| {
                let started = start(&shared, request).map(|body| responses = Some(body));
                ready(started.map(|()| Response::new(stream::empty::<Result<Encoded, Status>>())))
            });
            let mut grpc =
                Grpc::new(EncodedCodec::default()).apply_max_message_size_config(Some(limit), None);
            let response = grpc.streaming(handler, request).await;
            Ok(response.map(|refusal| responses.unwrap_or(refusal)))
        }
    }))
}

fn start(shared: &Shared, request: Request<Streaming<WatchRequest>>) -> Result<Body, Status> {
    if shared.store.stalls.is_refusing() && !requires_leader(&request) {
        // etcd's client resumes a watch after this error, but ends it after "no leader".
        return Err(status::stopped());
    }
    shared.check_leader(&request)?;
    if shared.store.stalls.is_starved() && requires_leader(&request) {
        return Err(status::no_leader());
    }
    let options = StreamOptions {
        store: Arc::clone(&shared.store),
        consensus: shared.consensus.clone(),
        access: shared.access.clone(),
        // Keep the credentials, because auth may be enabled while the stream is open.
        origin: Origin::from_request(&request),
        random: shared.random.clone(),
        progress_interval: shared.progress_interval,
        fragment_bytes: shared.max_request_bytes + (512 << 10),
        leaderless_timeout: requires_leader(&request).then_some(shared.consensus.failover_time()),
    };
    let (sender, receiver) = watch_responses::channel();
    let store = Arc::clone(&shared.store);
    let id = shared.consensus.id;
    let stop = shared.cancel.child_token();
    support::spawn(async move {
        let mut serving = pin!(serve(options, request.into_inner(), sender, stop.clone()));
        tokio::select! {
            biased;
            () = &mut serving => return,
            // This member's data is corrupt. End the stream, so that the client moves to another member.
            () = store.alarms.stopped(id) => stop.cancel(),
            () = store.stalls.refusing() => stop.cancel(),
        }
        serving.await;
    });
    Ok(receiver)
}
