//! Runs a member according to its arguments.

use crate::command_line::{self, ArgumentError};
use crate::options::{ConfigError, Options};
use crate::settings::Settings;
use crate::url::join;
use crate::{config_file, environment, help, logging, readiness, tracing_flags, validation};
use kvstore_server::{Member, MemberConfig};
use std::collections::BTreeMap;
use std::error::Error;
use std::net::{ToSocketAddrs as _, UdpSocket};
use std::process::ExitCode;
use support::Env;
use trireme_telemetry::traces::TraceExport;

/// Go's exit code for invalid flags.
const USAGE_EXIT: u8 = 2;
/// The flag and the environment variable that name the configuration file.
const CONFIG_FILE: &str = "config-file";
const CONFIG_FILE_VARIABLE: &str = "ETCD_CONFIG_FILE";
const NOTIFY_VARIABLE: &str = "NOTIFY_SOCKET";
/// The subcommand that replaces a damaged member.
const REJOIN: &str = "rejoin";
/// Subcommands of etcd that aren't supported.
const OTHER_COMMANDS: [&str; 1] = ["grpc-proxy"];

/// The inputs from the process and its machine, in addition to the command line.
#[derive(Debug, Clone, Default)]
pub struct Surroundings {
    /// Environment variables.
    pub variables: BTreeMap<String, String>,
    /// The address at which this machine is reached.
    pub host: Option<String>,
}

impl Surroundings {
    pub fn for_process() -> Self {
        Self {
            variables: std::env::vars_os()
                .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
                .collect(),
            host: own_address(),
        }
    }
}

/// Returns the source IP address that this machine uses for outgoing connections. No packet is sent.
fn own_address() -> Option<String> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    // Connect to an address that is reserved for documentation. Any address outside this machine would work.
    socket.connect("192.0.2.1:9").ok()?;
    Some(socket.local_addr().ok()?.ip().to_string())
}

/// Parses and checks arguments, environment and file.
pub fn options(arguments: &[String], surroundings: &Surroundings) -> Result<Options, ConfigError> {
    let mut settings = Settings::default();
    let rest =
        command_line::parse(arguments, &mut settings).map_err(|error| ConfigError(error.to_string()))?;
    check(gather(settings, rest, surroundings)?, surroundings)
}

/// Adds the environment variables to the settings of the command line, or replaces both by the
/// configuration file.
fn gather(
    mut settings: Settings,
    rest: &[String],
    surroundings: &Surroundings,
) -> Result<Settings, ConfigError> {
    if let Some(word) = rest.first() {
        return Err(ConfigError(if OTHER_COMMANDS.contains(&word.as_str()) {
            format!("{word:?} is not supported: use a stock etcd for it")
        } else {
            format!("{word:?} is not a valid flag")
        }));
    }
    let variables = &surroundings.variables;
    let file = match settings.text(CONFIG_FILE) {
        none if none.is_empty() => variables.get(CONFIG_FILE_VARIABLE).cloned().unwrap_or_default(),
        file => file,
    };
    if file.is_empty() {
        environment::apply(variables, &mut settings)?;
        return Ok(settings);
    }
    let text = std::fs::read(&file).map_err(|error| ConfigError(format!("open {file}: {error}")))?;
    let mut settings = config_file::parse(text).map_err(|error| ConfigError(format!("{file}: {error}")))?;
    settings.remark(format!(
        "loaded server configuration from {file}; other flags and environment variables are ignored"
    ));
    Ok(settings)
}

fn check(settings: Settings, surroundings: &Surroundings) -> Result<Options, ConfigError> {
    let options = Options::new(settings, surroundings.host.as_deref())?;
    validation::validate(&options)?;
    // The initial cluster is only checked at the first start.
    // After that, the membership is stored in the data directory.
    if !kvstore_storage::holds_store(&options.data_dir) {
        validation::check_no_etcd_data(&options)?;
        validation::bootstrap(&options, |host| {
            let mut found: Vec<String> = host
                .to_socket_addrs()?
                .map(|address| address.to_string())
                .collect();
            found.sort();
            found.dedup();
            Ok(found)
        })?;
    }
    Ok(options)
}

/// Runs a member in the foreground until SIGTERM or SIGINT.
/// `program` is the name under which it was called, and `arguments` are those after it.
pub fn main(program: &str, arguments: &[String]) -> ExitCode {
    let (rejoins, arguments) = match arguments {
        [command, flags @ ..] if command == REJOIN => (true, flags),
        flags => (false, flags),
    };
    let mut settings = Settings::default();
    let rest = match command_line::parse(arguments, &mut settings) {
        Ok(rest) => rest,
        Err(ArgumentError::Help) => {
            print!("{}", help::usage(program));
            return ExitCode::SUCCESS;
        }
        Err(ArgumentError::Bad(text)) => {
            eprintln!("{text}\nSee '{program} --help'.");
            return ExitCode::from(USAGE_EXIT);
        }
    };
    if settings.bool("version") {
        print!("{}", help::version());
        return ExitCode::SUCCESS;
    }
    let env = Env::production();
    let surroundings = Surroundings::for_process();
    match prepare(settings, rest, &surroundings, &env)
        .map(|(config, traces)| run(config, rejoins, traces.as_ref(), env, &surroundings))
    {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) => {
            tracing::error!(error = chain(error.as_ref()), "the member failed");
            ExitCode::FAILURE
        }
        Err(rejection) => {
            // The error may have occurred before logging was initialized.
            // Initializing it twice has no effect.
            trireme_telemetry::init(trireme_telemetry::Format::Etcd);
            tracing::error!(error = %rejection, "failed to verify flags");
            ExitCode::FAILURE
        }
    }
}

fn prepare(
    settings: Settings,
    rest: &[String],
    surroundings: &Surroundings,
    env: &Env,
) -> Result<(MemberConfig, Option<TraceExport>), ConfigError> {
    let settings = gather(settings, rest, surroundings)?;
    trireme_telemetry::init_with(&logging::from_settings(&settings))
        .map_err(|error| ConfigError(error.to_string()))?;
    support::panics::install_hook();
    let options = check(settings, surroundings)?;
    announce(&options);
    for remark in options.check_supported()? {
        tracing::warn!("{remark}");
    }
    let traces =
        tracing_flags::from_settings(&options.settings).map_err(|error| ConfigError(error.to_string()))?;
    Ok((options.member(env)?, traces))
}

/// Logs the configuration by the names of the flags (etcd `embed/etcd.go`, `print`).
fn announce(options: &Options) {
    let settings = &options.settings;
    let number = |name: &str| settings.uint(name);
    tracing::info!(
        name = options.name,
        "data-dir" = %options.data_dir.display(),
        "listen-peer-urls" = join(&options.listen_peer),
        "initial-advertise-peer-urls" = join(&options.advertise_peer),
        "listen-client-urls" = join(&options.listen_client),
        "advertise-client-urls" = join(options.advertise_client.as_deref().unwrap_or_default()),
        "listen-metrics-urls" = join(&options.listen_metrics),
        "initial-cluster" = settings.text("initial-cluster"),
        "initial-cluster-state" = settings.text("initial-cluster-state"),
        "initial-cluster-token" = settings.text("initial-cluster-token"),
        "snapshot-count" = number("snapshot-count"),
        "snapshot-catchup-entries" = number("snapshot-catchup-entries"),
        "max-request-bytes" = number("max-request-bytes"),
        "max-txn-ops" = number("max-txn-ops"),
        "quota-backend-bytes" = settings.int("quota-backend-bytes"),
        "starting a member"
    );
}

fn run(
    config: MemberConfig,
    rejoins: bool,
    traces: Option<&TraceExport>,
    env: Env,
    surroundings: &Surroundings,
) -> Result<(), Box<dyn Error>> {
    let runtime = kvstore_server::runtime()?;
    let _inside = runtime.enter();
    // This guard is dropped before the runtime, which is needed to export the last spans.
    let _traces = traces.map(|traces| traces.start(&env)).transpose()?;
    runtime.block_on(async {
        let cancel = support::shutdown_signal()?;
        let member = if rejoins {
            Member::rejoin(config, env).await?
        } else {
            Member::new(config, env)?
        };
        let ready = member.ready();
        let manager = surroundings.variables.get(NOTIFY_VARIABLE).cloned();
        support::spawn(async move {
            ready.cancelled().await;
            if let Some(Err(error)) = manager.map(|socket| readiness::notify(&socket)) {
                tracing::warn!(%error, "failed to notify systemd");
            }
        });
        member.run(cancel).await?;
        tracing::info!("the store member stopped cleanly");
        Ok(())
    })
}

/// An error with its sources, in one line.
fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
