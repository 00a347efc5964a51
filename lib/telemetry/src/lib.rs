//! Logs and [`traces`]. The log has one line for each event, filtered by `TRIREME_LOG` (default [`INFO`]).

mod etcd_format;
mod outputs;
mod parts;
mod spool;
#[cfg(test)]
mod tests;
pub mod traces;

use etcd_format::EtcdFormat;
use outputs::Outputs;
use spool::Spool;
use std::io;
use std::path::PathBuf;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Filter directives that silence openraft's many messages about an unreachable member.
/// The store logs an unreachable member itself, once. Append these directives to a log filter.
pub const SILENCED: &str = "openraft::replication=error,openraft::core::heartbeat=error,\
                            openraft::engine::handler::replication_handler=error";

/// The filter for level `info`. It limits openraft to warnings, because it logs dozens of lines
/// for each election.
pub const INFO: &str = "info,openraft=warn";

/// Crates that log whole bodies, which may hold Secrets. Their logs are dropped whatever the filter says.
/// Their errors are still returned to our own code.
const NEVER_LOGGED: [&str; 4] = ["kube_client", "kube_core", "kube_runtime", "tungstenite"];

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    #[default]
    Text,
    /// JSON with etcd's keys: `level`, `ts`, `caller`, `msg`, then the event's own.
    Etcd,
}

/// Where log lines go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    Stderr,
    Stdout,
    /// A file to which lines are appended.
    File(PathBuf),
}

/// The logging configuration.
#[derive(Debug, Clone)]
pub struct Logging {
    pub format: Format,
    /// A filter in the syntax of `TRIREME_LOG`. If that environment variable is set, it takes precedence.
    pub filter: String,
    pub outputs: Vec<Output>,
}

impl Default for Logging {
    fn default() -> Self {
        Self {
            format: Format::Text,
            filter: format!("{INFO},{SILENCED}"),
            outputs: vec![Output::Stderr],
        }
    }
}

/// Installs the process-wide subscriber, which writes to standard error. Later calls are ignored.
pub fn init(format: Format) {
    let logging = Logging {
        format,
        ..Logging::default()
    };
    init_with(&logging).expect("a new process can start a thread");
}

/// Like [`init`], with a custom filter and outputs.
pub fn init_with(logging: &Logging) -> io::Result<()> {
    let filter = std::env::var("TRIREME_LOG")
        .ok()
        .and_then(|given| EnvFilter::try_new(parts::widen(&given)).ok())
        .unwrap_or_else(|| EnvFilter::new(&logging.filter));
    let outputs = Outputs::open(&logging.outputs)?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(Spool::start(spool::WRITE_TIMEOUT, move |line| {
            outputs.write(line)
        })?)
        .with_ansi(false)
        .with_timer(Rfc3339);
    let discreet = filter_fn(|event| !NEVER_LOGGED.iter().any(|name| event.target().starts_with(name)));
    // An error means that a subscriber already exists, which is fine.
    let _already_set = match logging.format {
        Format::Text => builder.finish().with(discreet).try_init(),
        Format::Etcd => builder
            .event_format(EtcdFormat)
            .finish()
            .with(discreet)
            .try_init(),
    };
    Ok(())
}

struct Rfc3339;

impl FormatTime for Rfc3339 {
    fn format_time(&self, w: &mut tracing_subscriber::fmt::format::Writer<'_>) -> std::fmt::Result {
        write!(w, "{:.6}", jiff::Timestamp::now())
    }
}
