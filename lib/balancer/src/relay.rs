//! Handles one client connection: picks a server, then forwards bytes in both directions.

use super::backends::{Backend, Backends};
use std::io;
use std::time::Duration;
use support::{BoxedIo, Env};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Timeout for connecting to a server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a server may take to respond to the client's first bytes.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client waits for any server: long enough for a restart of the only one, and less than the ten
/// seconds that Go's clients wait for a TLS handshake.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How many of the client's first bytes are buffered for retries.
/// A TLS ClientHello is one record of at most this size.
const GREETING: usize = 16 << 10;

/// Relays until one side closes the connection or the server is gone.
///
/// # Errors
/// Fails if no server responds, or a connection breaks.
pub async fn relay(mut client: BoxedIo, env: &Env, backends: &Backends) -> io::Result<()> {
    let mut greeting = Vec::with_capacity(1024);
    if client.read_buf(&mut greeting).await? == 0 {
        return Ok(());
    }
    let until = Instant::now() + FAILOVER_TIMEOUT;
    loop {
        let tried = relay_once(&mut client, &mut greeting, env, backends).await;
        match tried {
            Err(Missed::Server(_)) if Instant::now() < until => sleep(RETRY_DELAY).await,
            Err(Missed::Server(error) | Missed::Client(error)) => return Err(error),
            Ok(()) => return Ok(()),
        }
    }
}

/// Tries every server once. After the first response, the connection stays with that server.
async fn relay_once(
    client: &mut BoxedIo,
    greeting: &mut Vec<u8>,
    env: &Env,
    backends: &Backends,
) -> Result<(), Missed> {
    let mut last = io::Error::other("no server");
    for backend in backends.order() {
        let address = backend.address();
        let mut silence = backend.silence();
        match greet(client, greeting, env, &backend).await {
            Ok(mut server) => {
                let ended = tokio::select! {
                    ended = copy_bidirectional(client, &mut server) => ended.map(drop),
                    () = silence.begins() => Err(io::Error::other(format!("{address} is gone"))),
                    () = backends.superseded(&backend) => Err(io::Error::other(format!("{address} isn't ready"))),
                };
                return ended.map_err(Missed::Client);
            }
            Err(Missed::Server(error)) => {
                tracing::debug!(server = address, %error, "the connection to this API server failed; trying another server");
                backend.refused();
                last = error;
            }
            Err(missed) => return Err(missed),
        }
    }
    Err(Missed::Server(last))
}

/// Why a client wasn't connected to a server.
enum Missed {
    /// The server failed, so another one can be tried.
    Server(io::Error),
    /// The client disconnected, or the established connection ended.
    Client(io::Error),
}

/// Connects to a server and sends it the client's buffered and newly arriving bytes.
/// Once the server's first bytes arrive, forwards them to the client and returns the connection.
async fn greet(
    client: &mut BoxedIo,
    greeting: &mut Vec<u8>,
    env: &Env,
    backend: &Backend,
) -> Result<BoxedIo, Missed> {
    let late = |_| Missed::Server(io::ErrorKind::TimedOut.into());
    let connected = timeout(
        backend.scaled_timeout(CONNECT_TIMEOUT),
        env.net.connect(backend.address()),
    )
    .await
    .map_err(late)?;
    let mut server = connected.map_err(Missed::Server)?;
    server.write_all(greeting).await.map_err(Missed::Server)?;
    let until = Instant::now() + backend.scaled_timeout(FIRST_BYTE_TIMEOUT);
    let mut word = Vec::with_capacity(GREETING);
    loop {
        let said = greeting.len();
        tokio::select! {
            biased;
            read = server.read_buf(&mut word) => {
                return match read {
                    Ok(0) => Err(Missed::Server(io::ErrorKind::UnexpectedEof.into())),
                    Ok(_) => match client.write_all(&word).await {
                        Ok(()) => Ok(server),
                        Err(error) => Err(Missed::Client(error)),
                    },
                    Err(error) => Err(Missed::Server(error)),
                };
            }
            // Stop reading from the client once the buffer is full, until a server responds.
            read = client.read_buf(greeting), if said < GREETING => {
                if read.map_err(Missed::Client)? == 0 {
                    return Err(Missed::Client(io::ErrorKind::UnexpectedEof.into()));
                }
                server.write_all(&greeting[said..]).await.map_err(Missed::Server)?;
            }
            () = sleep_until(until) => return Err(Missed::Server(io::ErrorKind::TimedOut.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Backends, relay};
    use async_trait::async_trait;
    use std::collections::BTreeMap;
    use std::io;
    use std::sync::{Arc, Mutex};
    use support::{BoxedIo, Env, Listener, Network};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    /// A fake network whose named servers each accept one connection. All other connections are refused.
    #[derive(Clone, Default)]
    struct Servers(Arc<Mutex<BTreeMap<String, DuplexStream>>>);

    impl Servers {
        /// Adds a server, and returns its end of the connection.
        fn add(&self, name: &str) -> DuplexStream {
            let (near, far) = duplex(1 << 16);
            self.0.lock().expect("not poisoned").insert(name.to_owned(), near);
            far
        }
    }

    #[async_trait]
    impl Network for Servers {
        async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
            let found = self.0.lock().expect("not poisoned").remove(address);
            let found = found.ok_or(io::ErrorKind::ConnectionRefused)?;
            Ok(Box::new(found))
        }

        async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    /// Starts a relay to the named servers, and returns the client's end of the connection.
    fn client(servers: &Servers, names: &[&str]) -> (DuplexStream, Arc<Backends>) {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let backends = Arc::new(Backends::new(&names));
        let env = Env {
            net: Arc::new(servers.clone()),
            ..Env::production()
        };
        let (near, far) = duplex(1 << 16);
        let used = Arc::clone(&backends);
        tokio::spawn(async move { relay(Box::new(far), &env, &used).await });
        (near, backends)
    }

    async fn hears(server: &mut DuplexStream, words: &str) {
        let mut heard = vec![0; words.len()];
        server.read_exact(&mut heard).await.expect("the words");
        assert_eq!(heard, words.as_bytes());
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_refuses_hangs_up_or_is_silent_is_not_noticed() {
        let servers = Servers::default();
        drop(servers.add("hangs-up"));
        let _silent = servers.add("silent");
        let mut well = servers.add("well");
        let (mut client, _) = client(&servers, &["refuses", "hangs-up", "silent", "well"]);
        client.write_all(b"hello").await.expect("said");
        hears(&mut well, "hello").await;
        well.write_all(b"welcome").await.expect("said");
        hears(&mut client, "welcome").await;
        client.write_all(b"request").await.expect("said");
        hears(&mut well, "request").await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_waits_for_the_only_server_to_be_restarted() {
        let servers = Servers::default();
        let (mut client, _) = client(&servers, &["server"]);
        client.write_all(b"hello").await.expect("said");
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        let mut server = servers.add("server");
        hears(&mut server, "hello").await;
        server.write_all(b"welcome").await.expect("said");
        hears(&mut client, "welcome").await;
    }

    #[tokio::test(start_paused = true)]
    async fn after_the_first_answer_a_client_stays_with_its_server() {
        let servers = Servers::default();
        let mut first = servers.add("first");
        let mut second = servers.add("second");
        let (mut client, _) = client(&servers, &["first", "second"]);
        client.write_all(b"hello").await.expect("said");
        hears(&mut first, "hello").await;
        first.write_all(b"welcome").await.expect("said");
        hears(&mut client, "welcome").await;
        drop(first);
        let mut rest = Vec::new();
        assert_eq!(client.read_to_end(&mut rest).await.expect("an end"), 0);
        // The second server got no connection, so its stream is still open and the read times out.
        let said = tokio::time::timeout(std::time::Duration::from_secs(60), second.read_u8()).await;
        assert!(said.is_err(), "{said:?}");
    }

    /// The server may be the only one, and may be back before the prober notices.
    #[tokio::test(start_paused = true)]
    async fn a_server_that_was_gone_and_answers_keeps_its_client() {
        let servers = Servers::default();
        let mut server = servers.add("server");
        let (mut client, backends) = client(&servers, &["server"]);
        backends.all()[0].silent();
        client.write_all(b"hello").await.expect("said");
        hears(&mut server, "hello").await;
        server.write_all(b"welcome").await.expect("said");
        hears(&mut client, "welcome").await;
        client.write_all(b"request").await.expect("said");
        hears(&mut server, "request").await;
    }

    #[tokio::test(start_paused = true)]
    async fn connections_to_a_server_that_is_gone_are_ended() {
        let servers = Servers::default();
        let mut server = servers.add("server");
        let (mut client, backends) = client(&servers, &["server"]);
        client.write_all(b"hello").await.expect("said");
        hears(&mut server, "hello").await;
        server.write_all(b"welcome").await.expect("said");
        hears(&mut client, "welcome").await;
        backends.all()[0].silent();
        let mut rest = Vec::new();
        assert_eq!(client.read_to_end(&mut rest).await.expect("an end"), 0);
    }
}
