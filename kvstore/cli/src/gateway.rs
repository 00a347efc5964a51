//! `gateway start`: one address for several members. Connections are passed on unchanged (etcd
//! `server/etcdmain/gateway.go`, `server/proxy/tcpproxy`).
//!
//! Members are chosen round-robin. One that can't be reached is skipped for a while.

use crate::options::ConfigError;
use crate::value;
use parking_lot::Mutex;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use support::{BoxedIo, Env, Traffic};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpStream, lookup_host};
use tokio::runtime::Builder;
use tokio::time::{Instant, timeout};

/// The name of the subcommand.
pub const COMMAND: &str = "gateway";

/// The timeout for connecting to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The options of the gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Flags {
    listen: String,
    /// `host:port` of each member.
    endpoints: Vec<String>,
    /// How long an unreachable member is skipped.
    retry: Duration,
}

impl Default for Flags {
    fn default() -> Self {
        Self {
            listen: "127.0.0.1:23790".to_owned(),
            endpoints: vec!["127.0.0.1:2379".to_owned()],
            retry: Duration::from_secs(60),
        }
    }
}

impl Flags {
    /// Parses flags before and after the word `start`.
    fn parse(arguments: &[String]) -> Result<Self, ConfigError> {
        let mut flags = Self::default();
        let mut started = false;
        let mut words = arguments.iter();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--") else {
                if word != "start" || started {
                    return Err(ConfigError(format!("unknown command {word:?} for \"{COMMAND}\"")));
                }
                started = true;
                continue;
            };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (flag, None),
            };
            let mut value = || {
                let given = value.or_else(|| words.next().map(String::as_str));
                given.ok_or_else(|| ConfigError(format!("flag needs an argument: --{name}")))
            };
            match name {
                "listen-addr" => value()?.clone_into(&mut flags.listen),
                "endpoints" => {
                    let words = value::words(value()?);
                    flags.endpoints = words.iter().map(|endpoint| address(endpoint)).collect();
                }
                "retry-delay" => {
                    let text = value()?;
                    let delay = value::duration(text);
                    let delay =
                        delay.map_err(|_| ConfigError(format!("invalid duration {text:?} for --{name}")))?;
                    flags.retry = value::positive(delay);
                }
                "discovery-srv" | "discovery-srv-name" | "trusted-ca-file" | "insecure-discovery" => {
                    return Err(ConfigError(format!(
                        "--{name} is not supported: name the members with --endpoints"
                    )));
                }
                _ => return Err(ConfigError(format!("unknown flag: --{name}"))),
            }
        }
        match started {
            true if flags.endpoints.is_empty() => Err(ConfigError::new("no endpoints found")),
            true => Ok(flags),
            false => Err(ConfigError(format!(
                "\"{COMMAND}\" needs the subcommand \"start\""
            ))),
        }
    }
}

/// Removes the scheme from an endpoint.
fn address(endpoint: &str) -> String {
    endpoint
        .split_once("://")
        .map_or(endpoint, |(_, address)| address)
        .to_owned()
}

/// Runs the gateway until SIGTERM or SIGINT. `arguments` are those after its name.
pub fn main(program: &str, arguments: &[String]) -> ExitCode {
    let usage = format!(
        "Usage: {program} {COMMAND} start [--endpoints HOST:PORT,...] [--listen-addr HOST:PORT] \
         [--retry-delay DURATION]"
    );
    if arguments
        .iter()
        .any(|word| matches!(word.as_str(), "-h" | "--help"))
    {
        println!("{usage}");
        return ExitCode::SUCCESS;
    }
    let flags = match Flags::parse(arguments) {
        Ok(flags) => flags,
        Err(reason) => {
            eprintln!("{reason}\n{usage}");
            return ExitCode::FAILURE;
        }
    };
    trireme_telemetry::init(trireme_telemetry::Format::Etcd);
    let runtime = Builder::new_multi_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(run(flags))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the gateway failed");
            ExitCode::FAILURE
        }
    }
}

async fn run(flags: Flags) -> std::io::Result<()> {
    let stop = support::shutdown_signal()?;
    let env = Env::production();
    let listener = env.net.listen(&flags.listen).await?;
    let own = listener.local_addr()?;
    for endpoint in &flags.endpoints {
        // A name that doesn't resolve yet is tried when a client connects.
        let mut addresses = lookup_host(endpoint).await.into_iter().flatten();
        if addresses.any(|address| leads_to(address, own)) {
            let text = format!("{endpoint} is the gateway's own address; remove it from --endpoints");
            return Err(std::io::Error::other(text));
        }
    }
    tracing::info!(
        address = flags.listen,
        endpoints = flags.endpoints.join(","),
        "ready to proxy client requests"
    );
    let members = Arc::new(Members::new(flags.endpoints, flags.retry));
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            accepted = env.descriptors.accept(&*listener, Traffic::Relayed) => {
                support::spawn(pass_on(accepted.stream, Arc::clone(&members)));
            }
        }
    }
}

/// Whether a connection to `endpoint` reaches `listener`.
/// The gateway would pass it on until no file descriptor is left.
fn leads_to(endpoint: SocketAddr, listener: SocketAddr) -> bool {
    // Connecting a UDP socket sends nothing. It shows which addresses the kernel would use.
    let route = || {
        let socket = match endpoint {
            SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
            SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
        };
        socket.connect(endpoint)?;
        std::io::Result::Ok([socket.local_addr()?, socket.peer_addr()?].map(|end| end.ip().to_canonical()))
    };
    endpoint.port() == listener.port()
        && route().is_ok_and(|[source, target]| {
            let accepts_all = listener.ip().is_unspecified() && (listener.is_ipv6() || target.is_ipv4());
            target == listener.ip() || accepts_all && (target == source || target.is_loopback())
        })
}

async fn pass_on(mut client: BoxedIo, members: Arc<Members>) {
    // If no member is reachable, the client's connection is closed.
    if let Some(mut member) = members.connect().await {
        let _ended = member.set_nodelay(true);
        let _ended = copy_bidirectional(&mut client, &mut member).await;
    }
}

struct Members {
    members: Vec<Member>,
    retry: Duration,
    turn: AtomicUsize,
}

struct Member {
    address: String,
    /// When the member may be tried again.
    avoided: Mutex<Option<Instant>>,
}

impl Members {
    fn new(addresses: Vec<String>, retry: Duration) -> Self {
        let members = addresses.into_iter().map(|address| Member {
            address,
            avoided: Mutex::default(),
        });
        Self {
            members: members.collect(),
            retry,
            turn: AtomicUsize::new(0),
        }
    }

    /// Connects to the next reachable member.
    async fn connect(&self) -> Option<TcpStream> {
        for _ in 0..self.members.len() {
            let turn = self.turn.fetch_add(1, Ordering::Relaxed) % self.members.len();
            let member = &self.members[turn];
            if member.is_avoided() {
                continue;
            }
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(&member.address)).await {
                Ok(Ok(connection)) => return Some(connection),
                _ => {
                    tracing::warn!(
                        address = member.address,
                        "failed to connect to a member; deactivated endpoint"
                    );
                    member.avoid(Instant::now() + self.retry);
                }
            }
        }
        None
    }
}

impl Member {
    fn is_avoided(&self) -> bool {
        let until = self.avoided.lock();
        until.is_some_and(|until| Instant::now() < until)
    }

    fn avoid(&self, until: Instant) {
        *self.avoided.lock() = Some(until);
    }
}

#[cfg(test)]
mod tests {
    use super::{ConfigError, Flags};
    use std::time::Duration;

    fn parse(words: &[&str]) -> Result<Flags, ConfigError> {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        Flags::parse(&words)
    }

    #[test]
    fn flags_stand_before_and_after_the_word_start() {
        let flags = Flags {
            listen: "127.0.0.1:1".to_owned(),
            endpoints: vec!["a:1".to_owned(), "b:2".to_owned()],
            retry: Duration::from_secs(3),
        };
        let before = [
            "--endpoints=http://a:1,b:2",
            "start",
            "--listen-addr",
            "127.0.0.1:1",
        ];
        let words = [&before[..], &["--retry-delay=3s"]].concat();
        assert_eq!(parse(&words), Ok(flags));
        assert_eq!(parse(&["start"]), Ok(Flags::default()));
    }

    #[test]
    fn what_it_can_not_do_is_refused() {
        for (words, reason) in [
            (&[][..], "\"gateway\" needs the subcommand \"start\""),
            (&["stop"], "unknown command \"stop\" for \"gateway\""),
            (&["start", "--nonsense=1"], "unknown flag: --nonsense"),
            (&["start", "--endpoints"], "flag needs an argument: --endpoints"),
            (
                &["start", "--discovery-srv=example.com"],
                "--discovery-srv is not supported: name the members with --endpoints",
            ),
        ] {
            assert_eq!(parse(words), Err(ConfigError::new(reason)));
        }
    }
}
