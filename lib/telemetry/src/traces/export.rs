//! Sends spans to a collector by OTLP over gRPC. The environment variables are those of
//! OpenTelemetry's specification.

use super::TRACER;
use http::Uri;
use http::uri::Scheme;
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use std::path::PathBuf;
use std::time::Duration;
use support::Env;
use trireme_tls::{ClientTls, TlsError, Trust};

/// How long a process waits at exit for the collector to receive the last spans.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The default port for OTLP over gRPC.
const PORT: u16 = 4317;
const MILLION: f64 = 1_000_000.0;

/// An error in the configuration of trace export.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    #[error("the collector's address {0:?} isn't a URL such as http://127.0.0.1:4317")]
    Address(String),
    #[error("OTEL_EXPORTER_OTLP_PROTOCOL is {0:?}, but traces are only exported by \"grpc\"")]
    Protocol(String),
    #[error("failed to load the CA bundle for the trace collector")]
    Tls(#[source] TlsError),
    #[error("failed to create the trace exporter")]
    Exporter(#[source] ExporterBuildError),
}

/// Where traces are sent, and which ones.
#[derive(Debug, Clone, PartialEq)]
pub struct TraceExport {
    /// URL of the collector; `http` or `https`.
    pub endpoint: String,
    /// The name under which the process appears, unless `OTEL_SERVICE_NAME` gives one.
    pub service: String,
    pub instance: Option<String>,
    /// The sampling rate, per million, for requests that don't already belong to a trace. If `None`,
    /// `OTEL_TRACES_SAMPLER` decides, and its default samples all requests.
    pub samples_per_million: Option<u32>,
}

impl TraceExport {
    /// Reads the configuration from the `OTEL_*` environment variables.
    /// Returns `None` if they name no collector.
    ///
    /// # Errors
    /// When the variables select a protocol other than gRPC.
    pub fn from_environment(service: &str) -> Result<Option<Self>, TraceError> {
        Self::from_variables(service, |name| std::env::var(name).ok())
    }

    fn from_variables(
        service: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, TraceError> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let disabled = variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
            || variable("OTEL_TRACES_EXPORTER").is_some_and(|value| value == "none");
        let endpoint = variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
            .or_else(|| variable("OTEL_EXPORTER_OTLP_ENDPOINT"))
            .filter(|_| !disabled);
        let Some(endpoint) = endpoint else { return Ok(None) };
        let protocol = variable("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL")
            .or_else(|| variable("OTEL_EXPORTER_OTLP_PROTOCOL"));
        if let Some(protocol) = protocol.filter(|protocol| protocol != "grpc") {
            return Err(TraceError::Protocol(protocol));
        }
        Ok(Some(Self {
            endpoint,
            service: service.to_owned(),
            instance: None,
            samples_per_million: None,
        }))
    }

    /// Exports the spans of this process from now on.
    /// Must be called inside a tokio runtime that outlives the exporter.
    ///
    /// # Errors
    /// When the configuration is invalid. An unreachable collector isn't an error: its spans are dropped.
    pub fn start(&self, env: &Env) -> Result<TraceExporter, TraceError> {
        let (address, tls) = self.address()?;
        let tls = if tls { Some(collector_tls()?) } else { None };
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_channel(trireme_grpc::collector_channel(env, &address, tls))
            .build()
            .map_err(TraceError::Exporter)?;
        let mut provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(self.resource());
        if let Some(samples) = self.samples_per_million {
            let share = Sampler::TraceIdRatioBased(f64::from(samples) / MILLION);
            provider = provider.with_sampler(Sampler::ParentBased(Box::new(share)));
        }
        let provider = provider.build();
        // A process has one exporter; a second one gets no spans.
        let _already_set = TRACER.set(provider.tracer("trireme"));
        tracing::info!(endpoint = self.endpoint, "exporting traces");
        Ok(TraceExporter(provider))
    }

    /// `host:port` of the collector, and whether it is reached by TLS.
    fn address(&self) -> Result<(String, bool), TraceError> {
        let bad = || TraceError::Address(self.endpoint.clone());
        let url: Uri = self.endpoint.parse().map_err(|_| bad())?;
        let tls = match url.scheme() {
            Some(scheme) if *scheme == Scheme::HTTPS => true,
            Some(scheme) if *scheme == Scheme::HTTP => false,
            _ => return Err(bad()),
        };
        let host = url.host().ok_or_else(bad)?;
        Ok((format!("{host}:{}", url.port_u16().unwrap_or(PORT)), tls))
    }

    fn resource(&self) -> Resource {
        let mut resource = Resource::builder();
        if std::env::var_os("OTEL_SERVICE_NAME").is_none() {
            resource = resource.with_service_name(self.service.clone());
        }
        let instance = self.instance.clone();
        resource
            .with_attributes(instance.map(|id| KeyValue::new("service.instance.id", id)))
            .build()
    }
}

fn collector_tls() -> Result<ClientTls, TraceError> {
    let file = std::env::var_os("OTEL_EXPORTER_OTLP_CERTIFICATE").map(PathBuf::from);
    let cas = file.map_or(Trust::System, Trust::File).read();
    cas.and_then(|cas| ClientTls::with_alpn(&cas.unwrap_or_default(), None, &[b"h2"]))
        .map_err(TraceError::Tls)
}

/// A guard that keeps spans being exported. Dropping it waits for the remaining spans to be sent.
#[derive(Debug)]
pub struct TraceExporter(SdkTracerProvider);

impl Drop for TraceExporter {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown_with_timeout(SHUTDOWN_TIMEOUT) {
            tracing::debug!(%error, "failed to export the remaining trace spans at shutdown");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{TraceError, TraceExport};

    fn export_from(variables: &[(&str, &str)]) -> Result<Option<TraceExport>, TraceError> {
        TraceExport::from_variables("service", |name| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn traces_are_exported_only_when_the_environment_names_a_collector() {
        let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector");
        let found = export_from(&[endpoint]).expect("valid").expect("a collector");
        assert_eq!(
            found.address().expect("an address"),
            ("collector:4317".to_owned(), false)
        );
        assert_eq!(export_from(&[]).expect("valid"), None);
        assert_eq!(
            export_from(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "")]).expect("valid"),
            None
        );
        assert_eq!(
            export_from(&[endpoint, ("OTEL_SDK_DISABLED", "true")]).expect("valid"),
            None
        );
        assert_eq!(
            export_from(&[endpoint, ("OTEL_TRACES_EXPORTER", "none")]).expect("valid"),
            None
        );
    }

    #[test]
    fn addresses_and_protocols_that_cannot_work_are_rejected() {
        let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4317");
        let found = export_from(&[endpoint]).expect("valid").expect("a collector");
        std::assert_matches!(found.address(), Err(TraceError::Address(_)));
        let rejected =
            export_from(&[endpoint, ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")]).expect_err("refused");
        assert!(rejected.to_string().contains("http/protobuf"), "{rejected}");
    }
}
