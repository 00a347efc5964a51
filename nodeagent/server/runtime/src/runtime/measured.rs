//! A gRPC channel that counts and times the calls to the runtime
//! (`pkg/kubelet/kuberuntime/instrumented_services.go`).

use futures::future::BoxFuture;
use http::{Request, Response};
use nodeagent_server_host::metrics::{METRICS, observe_since};
use std::task::{Context, Poll};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::transport::{Channel, Error};
use tower::Service;

#[derive(Clone)]
pub(super) struct MeasuredChannel(pub Channel);

impl Service<Request<Body>> for MeasuredChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let operation = operation(request.uri().path());
        let began = Instant::now();
        let call = self.0.call(request);
        Box::pin(async move {
            let result = call.await;
            // A call that fails has no message, so its status is in the headers and not in trailers.
            let status = result
                .as_ref()
                .map(|response| response.headers().get("grpc-status"));
            let failed = !status.is_ok_and(|status| status.is_none_or(|status| status == "0"));
            let labels = &[operation.as_str()];
            METRICS.runtime_operations.with_label_values(labels).inc();
            METRICS
                .runtime_errors
                .with_label_values(labels)
                .inc_by(failed.into());
            observe_since(&METRICS.runtime_durations, labels, began);
            result
        })
    }
}

/// Returns the kubelet's name for the call with this gRPC path.
fn operation(path: &str) -> String {
    let mut name = String::new();
    for letter in path.rsplit('/').next().unwrap_or_default().chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name.replace("pod_sandbox", "podsandbox")
        .replace("update_container_resources", "update_container")
}

#[cfg(test)]
mod tests {
    #[test]
    fn calls_have_the_names_that_the_kubelet_gives_them() {
        for (method, name) in [
            ("RunPodSandbox", "run_podsandbox"),
            ("PodSandboxStatus", "podsandbox_status"),
            ("UpdateContainerResources", "update_container"),
            ("ExecSync", "exec_sync"),
            ("Version", "version"),
        ] {
            assert_eq!(
                super::operation(&format!("/runtime.v1.RuntimeService/{method}")),
                name
            );
        }
    }
}
