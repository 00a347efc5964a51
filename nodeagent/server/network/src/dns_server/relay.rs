//! The name server of a local cluster's machines. It passes each query to the name servers that their host has
//! at that time.
//!
//! It listens in the cluster's network, but asks from the host's. So it reaches a resolver on the host's loopback,
//! which knows the servers of each domain, and needs neither a port of the host nor a hole in its firewall.
//! It caches nothing, because answers change with the host's network.

use super::DNS_PORT;
use super::sockets::Sockets;
use super::upstream::Upstream;
use super::wire::{MAX_DATAGRAM, Transport, read_message, write_message};
use futures::future::{BoxFuture, join3};
use nodeagent_core::{ResolvConf, server_failure};
use rustix::process::{Signal, set_parent_process_death_signal};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, thread};
use support::{BoxedIo, Env, panics};
use tokio::net::{TcpListener, UdpSocket};
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// The variable that gives the relay the PID of the process that restarts it.
const SUPERVISOR: &str = "TRIREME_RELAY_KEEPER";
const INTERVAL: Duration = Duration::from_secs(1);
/// Further clients wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 256;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

struct Relay {
    upstream: Upstream,
    address: IpAddr,
    /// The port of the host's name servers.
    port: u16,
    host_file: PathBuf,
    machines_file: PathBuf,
}

/// Serves at `address` in the network namespace that the file `namespace` pins, until the process is killed.
/// Once it listens, it writes the machines' resolv.conf(5) to `file`.
///
/// The process runs its own command line again as the relay, and restarts that child whenever it ends.
pub fn run_dns_relay(namespace: &Path, address: IpAddr, file: &Path) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let Ok(supervisor) = std::env::var(SUPERVISOR) else {
        // An upgrade may replace the program's file.
        let mut relay = Command::new("/proc/self/exe");
        let mut arguments = std::env::args_os();
        relay.arg0(arguments.next().unwrap_or_default()).args(arguments);
        relay.env(SUPERVISOR, std::process::id().to_string());
        return Err(runtime.block_on(keep_running(relay, file)));
    };
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if supervisor != parent_id().to_string() {
        return Err(io::Error::other("the process that started the relay has ended"));
    }
    rustix::thread::set_name(c"trireme-relay")?;
    let own = SocketAddr::new(address, DNS_PORT);
    let bind = || {
        move_into_link_name_space(
            fs::File::open(namespace)?.as_fd(),
            Some(LinkNameSpaceType::Network),
        )?;
        Sockets::bind(&[own])
    };
    let bound = thread::scope(|scope| scope.spawn(bind).join());
    let sockets = bound.map_err(|_| io::Error::other("a thread has panicked"))??;
    runtime.block_on(async {
        let relay = Relay {
            upstream: Upstream::new(vec![own], &Env::production()),
            address,
            port: DNS_PORT,
            host_file: "/etc/resolv.conf".into(),
            machines_file: file.to_owned(),
        };
        Arc::new(relay).serve(&sockets).await
    })
}

/// Returns if the relay ends while `file` doesn't exist. It then has never listened, and `up` waits for the reason.
async fn keep_running(mut relay: Command, file: &Path) -> io::Error {
    loop {
        let ended = relay.status().await;
        let cause = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
        if matches!(file.try_exists(), Ok(false)) {
            return io::Error::other(format!("failed to start the relay: {cause}"));
        }
        log(&format!("the relay has ended ({cause}); starting it again"));
        sleep(INTERVAL).await;
    }
}

/// Unlike `eprintln!`, this doesn't panic on a full disk.
fn log(line: &str) {
    let _lost = writeln!(io::stderr(), "{line}");
}

impl Relay {
    async fn serve(self: Arc<Self>, sockets: &Sockets) -> io::Result<()> {
        let (datagrams, connections) = sockets.listen()?.pop().ok_or(io::ErrorKind::InvalidInput)?;
        let mut known = None;
        let mut result = self.refresh(&mut known);
        if !self.machines_file.try_exists()? {
            self.describe(&ResolvConf::default())?;
        }
        let following = async {
            let mut logged = None;
            loop {
                let problem = result.as_ref().err().map(ToString::to_string);
                if problem != logged {
                    log(problem
                        .as_deref()
                        .unwrap_or("following the host's name servers again"));
                    logged = problem;
                }
                sleep(INTERVAL).await;
                result = self.refresh(&mut known);
            }
        };
        let ((), (), ()) = join3(
            following,
            self.serve_udp(&datagrams),
            self.serve_tcp(&connections),
        )
        .await;
        Ok(())
    }

    /// Follows the host's file if it differs from `known`. If it is unreadable, nothing changes.
    fn refresh(&self, known: &mut Option<ResolvConf>) -> io::Result<()> {
        let text = match fs::read(&self.host_file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                let effect = match known {
                    Some(_) => "queries go to its earlier name servers",
                    None => "all queries fail",
                };
                let file = self.host_file.display();
                return Err(io::Error::other(format!(
                    "failed to read {file}: {error}; {effect}"
                )));
            }
        };
        // The file is missing or empty while some programs replace it.
        if text.is_empty() && known.is_some() {
            return Ok(());
        }
        let conf = ResolvConf::parse(&String::from_utf8_lossy(&text));
        if known.as_ref() != Some(&conf) {
            self.follow(&conf)?;
            *known = Some(conf);
        }
        Ok(())
    }

    fn follow(&self, conf: &ResolvConf) -> io::Result<()> {
        let mut servers: Vec<IpAddr> = conf.servers.iter().flat_map(|server| server.parse()).collect();
        if servers.is_empty() {
            // That is the default of resolv.conf(5).
            servers.push(Ipv4Addr::LOCALHOST.into());
        }
        let servers = servers
            .into_iter()
            .map(|server| SocketAddr::new(server, self.port));
        self.upstream.set_defaults(servers.collect());
        self.describe(conf)
    }

    /// Writes the machines' file.
    fn describe(&self, conf: &ResolvConf) -> io::Result<()> {
        let mut lines = vec![format!("nameserver {}\n", self.address)];
        for (key, words) in [("search", &conf.searches), ("options", &conf.options)] {
            lines.extend((!words.is_empty()).then(|| format!("{key} {}\n", words.join(" "))));
        }
        disk::write(&self.machines_file, lines.concat().as_bytes(), 0o644).map_err(|error| {
            io::Error::other(format!(
                "failed to write {}: {error}",
                self.machines_file.display()
            ))
        })
    }

    /// Returns `None` if too many queries wait.
    fn forward(&self, query: Vec<u8>, transport: Transport) -> Option<BoxFuture<'static, Option<Vec<u8>>>> {
        let response = self.upstream.pool(&[]).forward(query.clone(), transport)?;
        Some(Box::pin(async move {
            response.await.or_else(|| server_failure(&query))
        }))
    }

    async fn serve_udp(&self, socket: &Arc<UdpSocket>) {
        let mut buffer = vec![0; MAX_DATAGRAM];
        loop {
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else {
                tokio::task::yield_now().await;
                continue;
            };
            if let Some(response) = self.forward(buffer[..length].to_vec(), Transport::Udp) {
                let socket = Arc::clone(socket);
                panics::spawn("DNS query", async move {
                    socket.send_to(&response.await?, client).await.ok()
                });
            }
        }
    }

    async fn serve_tcp(self: &Arc<Self>, listener: &TcpListener) {
        let seats = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        while let Ok(seat) = Arc::clone(&seats).acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(INTERVAL).await;
                continue;
            };
            let relay = Arc::clone(self);
            panics::spawn("DNS query", async move {
                let mut stream: BoxedIo = Box::new(stream);
                while let Ok(Some(())) = timeout(IDLE_TIMEOUT, relay.answer(&mut stream)).await {}
                drop(seat);
            });
        }
    }

    async fn answer(&self, stream: &mut BoxedIo) -> Option<()> {
        let query = read_message(stream).await.ok()?;
        let response = self.forward(query, Transport::Tcp)?.await?;
        write_message(stream, &response).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::super::wire::{exchange, query_for};
    use super::{
        Arc, BoxedIo, Command, Duration, Env, Relay, SocketAddr, Sockets, Transport, Upstream, fs,
        keep_running, read_message, sleep, timeout, write_message,
    };

    /// Answers each query with its question, followed by the last byte of the server's address.
    fn start_name_server(address: SocketAddr) {
        let (datagrams, connections) = Sockets::bind(&[address]).unwrap().listen().unwrap().remove(0);
        let mark = *address.ip().to_string().as_bytes().last().unwrap();
        let respond = move |query: &[u8]| {
            let mut response = [query, &[mark][..]].concat();
            response[2] |= 0x80;
            response
        };
        support::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, client)) = datagrams.recv_from(&mut buffer).await {
                datagrams
                    .send_to(&respond(&buffer[..length]), client)
                    .await
                    .unwrap();
            }
        });
        support::spawn(async move {
            while let Ok((stream, _)) = connections.accept().await {
                let mut stream: BoxedIo = Box::new(stream);
                let query = read_message(&mut stream).await.unwrap();
                write_message(&mut stream, &respond(&query)).await.unwrap();
            }
        });
    }

    #[tokio::test]
    async fn a_relay_that_crashes_is_restarted_unless_it_has_never_listened() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("machines");
        let mut relay = Command::new("sh");
        let script = r#"if [ -e "$0" ]; then rm "$0"; exit 3; fi; : > "$0"; kill -KILL $$"#;
        relay.args(["-c", script]).arg(&file);
        let error = keep_running(relay, &file).await;
        assert_eq!(error.to_string(), "failed to start the relay: exit status: 3");
    }

    #[tokio::test]
    async fn an_unreadable_file_is_reported_and_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let [host_file, machines_file] = ["host", "machines"].map(|name| directory.path().join(name));
        let relay = Relay {
            upstream: Upstream::new(Vec::new(), &Env::production()),
            address: [127, 0, 0, 1].into(),
            port: 53,
            host_file: host_file.clone(),
            machines_file: machines_file.clone(),
        };
        let earlier = "nameserver 127.0.0.1\nsearch home.test\n";
        fs::write(&machines_file, earlier).unwrap();
        fs::create_dir(&host_file).unwrap();
        let mut known = None;
        let error = relay.refresh(&mut known).unwrap_err().to_string();
        assert!(error.starts_with("failed to read"), "{error}");
        assert_eq!(fs::read_to_string(&machines_file).unwrap(), earlier);

        fs::remove_dir(&host_file).unwrap();
        relay.refresh(&mut known).unwrap();
        assert_eq!(fs::read(&machines_file).unwrap(), b"nameserver 127.0.0.1\n");
    }

    #[tokio::test]
    async fn queries_and_search_domains_follow_a_host_that_changes_networks() {
        let directory = tempfile::tempdir().unwrap();
        let [new, host_file, machines_file] =
            ["new", "host", "machines"].map(|name| directory.path().join(name));
        let port = test_ports::free_port();
        let [own, home, office] = [1, 2, 3].map(|last| SocketAddr::from(([127, 0, 0, last], port)));
        start_name_server(home);
        start_name_server(office);
        let env = Env::production();
        let relay = Arc::new(Relay {
            upstream: Upstream::new(vec![own], &env),
            address: own.ip(),
            port,
            host_file: host_file.clone(),
            machines_file: machines_file.clone(),
        });
        let sockets = Sockets::bind(&[own]).unwrap();
        support::spawn(async move { relay.serve(&sockets).await });
        for (server, domain, mark) in [(home, "home.test", b'2'), (office, "office.test", b'3')] {
            fs::write(&new, format!("nameserver {}\nsearch {domain}\n", server.ip())).unwrap();
            fs::rename(&new, &host_file).unwrap();
            let expected = format!("nameserver 127.0.0.1\nsearch {domain}\n");
            let followed = async {
                while fs::read_to_string(&machines_file).unwrap_or_default() != expected {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            timeout(Duration::from_secs(60), followed).await.unwrap();
            for transport in [Transport::Udp, Transport::Tcp] {
                let response = exchange(own, &query_for("registry.test"), transport, &env).await;
                assert_eq!(response.unwrap().last(), Some(&mark));
            }
        }
    }
}
