//! OpenTelemetry tracing of requests across components.
//!
//! - Until [`TraceExport::start`] is called, a [`Span`] is empty and costs one atomic load.
//! - A span belongs to the trace that the request names in its `traceparent` header (W3C Trace Context), and
//!   requests that are made inside a span carry that header themselves.
//! - A request's trace has its webhook calls and store transactions. An agent traces a pod's sandbox and the
//!   starts and stops of its containers.
//! - With upstream's flags, only requests of a sampled trace are traced, unless a sampling rate is set.
//! - If the collector can't be reached, spans are dropped and requests go on.

mod export;

pub use export::{TraceError, TraceExport, TraceExporter};

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::context::FutureExt as _;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator as _};
use opentelemetry::trace::{SpanKind, Status, TraceContextExt as _, Tracer as _};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracer;
use pin_project_lite::pin_project;
use std::borrow::Cow;
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::Poll;
use tonic::metadata::{MetadataKey, MetadataMap, MetadataValue};

static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// A step of a request. It ends when it is dropped.
#[derive(Debug, Default)]
pub struct Span(Option<Context>);

impl Span {
    /// Starts the server span of an incoming request with these `headers`.
    pub fn for_request(headers: &HeaderMap, name: &str) -> Self {
        let Some(tracer) = TRACER.get() else {
            return Self(None);
        };
        let caller = TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers));
        Self::start(tracer, name.to_owned(), SpanKind::Server, &caller)
    }

    /// Starts the client span of a call to another component.
    /// If there is no current span, nothing is recorded, so that background work isn't traced.
    pub fn for_call(name: &'static str) -> Self {
        match TRACER.get() {
            Some(tracer) if Context::map_current(|current| current.has_active_span()) => {
                Self::start(tracer, name, SpanKind::Client, &Context::current())
            }
            _ => Self(None),
        }
    }

    /// A span that starts a trace.
    pub fn root(name: &'static str) -> Self {
        let start = |tracer| Self::start(tracer, name, SpanKind::Internal, &Context::new());
        TRACER.get().map(start).unwrap_or_default()
    }

    fn start(
        tracer: &SdkTracer,
        name: impl Into<Cow<'static, str>>,
        kind: SpanKind,
        parent: &Context,
    ) -> Self {
        let span = tracer.span_builder(name).with_kind(kind);
        Self(Some(parent.with_span(tracer.build_with_context(span, parent))))
    }

    /// Whether attributes of the span will be exported.
    pub fn is_recording(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|context| context.span().is_recording())
    }

    pub fn rename(&self, name: String) {
        if let Some(context) = &self.0 {
            context.span().update_name(name);
        }
    }

    pub fn set(&self, key: &'static str, value: impl Into<Value>) {
        if let Some(context) = &self.0 {
            context.span().set_attribute(KeyValue::new(key, value));
        }
    }

    /// Marks the span as failed.
    pub fn fail(&self, why: String) {
        if let Some(context) = &self.0 {
            context.span().set_status(Status::error(why));
        }
    }

    /// Runs `work` inside the span.
    pub fn run<F: Future>(&self, work: F) -> Inside<F> {
        match &self.0 {
            Some(context) => Inside::Traced {
                work: work.with_context(context.clone()),
            },
            None => Inside::Untraced { work },
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(context) = &self.0 {
            context.span().end();
        }
    }
}

pin_project! {
    /// A future that runs inside a [`Span`].
    #[project = InsideProjection]
    pub enum Inside<F> {
        Traced { #[pin] work: opentelemetry::context::WithContext<F> },
        Untraced { #[pin] work: F },
    }
}

impl<F: Future> Future for Inside<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut std::task::Context<'_>) -> Poll<F::Output> {
        match self.project() {
            InsideProjection::Traced { work } => work.poll(context),
            InsideProjection::Untraced { work } => work.poll(context),
        }
    }
}

/// Adds the current span to the headers of a request. Does nothing if there is no current span.
pub fn propagate(headers: &mut HeaderMap) {
    inject(&mut HeadersMut(headers));
}

/// A gRPC request that carries the current span.
pub fn request<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    inject(&mut Metadata(request.metadata_mut()));
    request
}

fn inject(carrier: &mut dyn Injector) {
    if TRACER.get().is_some() {
        Context::map_current(|current| {
            if current.has_active_span() {
                TraceContextPropagator::new().inject_context(current, carrier);
            }
        });
    }
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).and_then(|value| value.to_str().ok())
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

struct HeadersMut<'a>(&'a mut HeaderMap);

impl Injector for HeadersMut<'_> {
    fn set(&mut self, key: &str, value: String) {
        if let (Ok(key), Ok(value)) = (
            HeaderName::try_from(key),
            HeaderValue::from_bytes(value.as_bytes()),
        ) {
            self.0.insert(key, value);
        }
    }
}

struct Metadata<'a>(&'a mut MetadataMap);

impl Injector for Metadata<'_> {
    fn set(&mut self, key: &str, value: String) {
        if let (Ok(key), Ok(value)) = (
            MetadataKey::from_bytes(key.as_bytes()),
            MetadataValue::try_from(value),
        ) {
            self.0.insert(key, value);
        }
    }
}
