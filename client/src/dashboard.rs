//! `trireme dashboard`: the web console in the user's browser, signed in as the user of the kubeconfig.
//!
//! The token is in the URL fragment, which browsers don't send to servers. Other users of this machine can
//! read a process's arguments, so the browser is given a one-time URL instead. They can read that too, so
//! this process redirects it to the console only if the kernel says that the client's socket is this user's.

mod socket_owner;

use crate::cluster::{Cluster, Connection};
use anyhow::{Context as _, bail};
use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kubeclient::Credentials;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use trireme_host::requests as api;

/// How long to wait for the browser's request. A browser that has to start first needs a few seconds.
const BROWSER_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of the browser's request, in bytes.
const MAX_REQUEST: u64 = 32 << 10;
const OPENER: &str = "xdg-open";
const TOKEN_PATH: &str = "/console/api/token";

#[derive(Debug, Args)]
pub struct Dashboard {
    /// Only print the address; it contains a token
    #[arg(long)]
    pub url: bool,
}

/// Opens the console, or prints its address.
///
/// # Errors
/// When the API server doesn't respond, or has no console.
pub async fn open(options: &Dashboard, cluster: &dyn Cluster) -> anyhow::Result<()> {
    let connection = cluster.as_user()?;
    let token = token(&connection).await?;
    let mut page = page(&connection.server, Some(&connection.context));
    // The console's advice must not take the context for one of the user's own kubeconfig.
    if cluster.names().kubectl.iter().any(|flag| flag == "--kubeconfig") {
        page += if page.contains('?') {
            "&kubeconfig"
        } else {
            "?kubeconfig"
        };
    }
    let url = format!("{page}#token={token}");
    if options.url {
        println!("{url}");
        return Ok(());
    }
    match show(&url).await {
        Ok(()) => println!(
            "opened https://{}/console/; its certificate is signed by the cluster's own authority, which your browser may \
             not know",
            connection.server
        ),
        Err(error) => {
            eprintln!(
                "no browser: {error:#}; open this address yourself, and don't share it: it signs you in"
            );
            println!("{url}");
        }
    }
    Ok(())
}

/// The console's address. A cluster has no name in its API, so the console is told that of the kubeconfig
/// context, unless the name would have to be escaped.
fn page(server: &str, context: Option<&str>) -> String {
    let is_plain = |name: &&str| {
        name.chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.@:/".contains(c))
    };
    match context.filter(is_plain) {
        Some(context) => format!("https://{server}/console/?context={context}"),
        None => format!("https://{server}/console/"),
    }
}

/// Returns the user's bearer token. For a user with a client certificate, requests one from the API server.
async fn token(connection: &Connection) -> anyhow::Result<String> {
    if let Credentials::Token(token) = &connection.credentials {
        return Ok(token.clone());
    }
    let request = http::Request::post(TOKEN_PATH).body(Vec::new())?;
    let response = api::bounded(connection.client.request_text(request)).await;
    match response {
        Err(error) if api::is_status(&error, 404) => {
            bail!(
                "the API server at {} has no console: it may be another Kubernetes than Trireme; \
                 choose a cluster with --profile or --kubeconfig",
                connection.server
            )
        }
        response => response.with_context(|| format!("failed to sign in at {}", connection.server)),
    }
}

/// Opens `url` in a browser, through a one-time redirect that this process serves.
async fn show(url: &str) -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let secret = hex::encode(rand::random::<[u8; 16]>());
    let address = format!("http://{}/{secret}", listener.local_addr()?);
    let mut browser = Command::new(OPENER)
        .arg(&address)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .with_context(|| format!("failed to start {OPENER}"))?;
    let failed = async {
        match browser.wait().await {
            Ok(status) if status.success() => std::future::pending().await,
            _ => bail!("{OPENER} failed"),
        }
    };
    let redirect = Redirect {
        secret: &secret,
        url,
        users: &trusted_users(),
    };
    tokio::select! {
        done = serve(&listener, redirect) => done.map_err(Into::into),
        failed = failed => failed,
        () = tokio::time::sleep(BROWSER_TIMEOUT) => bail!("the browser didn't request the page in time"),
    }
}

/// This user, root, and the user who has become root through `sudo`, whose browser may get the address.
fn trusted_users() -> Vec<u32> {
    let own = rustix::process::geteuid();
    let invoker = std::env::var("SUDO_UID").ok().filter(|_| own.is_root());
    let invoker = invoker.and_then(|uid| uid.parse().ok());
    [own.as_raw(), 0].into_iter().chain(invoker).collect()
}

/// Leads from `/SECRET` to `url`, for the users with these IDs.
#[derive(Clone, Copy)]
struct Redirect<'a> {
    secret: &'a str,
    url: &'a str,
    users: &'a [u32],
}

/// Serves requests until one is redirected. Connections are handled concurrently, because browsers open some
/// that they never use.
async fn serve(listener: &TcpListener, redirect: Redirect<'_>) -> std::io::Result<()> {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => connections.push(hand_over(accepted?.0, redirect)),
            Some(Ok(true)) = connections.next() => return Ok(()),
        }
    }
}

/// Answers one request, and returns whether it was redirected. Any other request gets a 404.
async fn hand_over(connection: TcpStream, redirect: Redirect<'_>) -> std::io::Result<bool> {
    let Redirect { secret, url, users } = redirect;
    let client = connection.peer_addr()?;
    let server = connection.local_addr()?;
    let mut connection = BufReader::new(connection.take(MAX_REQUEST));
    let mut first = String::new();
    let mut line = String::new();
    connection.read_line(&mut first).await?;
    while connection.read_line(&mut line).await? > 2 {
        line.clear();
    }
    let asked = first.split(' ').nth(1).and_then(|path| path.strip_prefix('/'));
    let known =
        asked == Some(secret) && socket_owner::uid(client, server).is_some_and(|user| users.contains(&user));
    let head = if known {
        format!("302 Found\r\nlocation: {url}\r\ncache-control: no-store\r\nreferrer-policy: no-referrer")
    } else {
        "404 Not Found".to_owned()
    };
    let response = format!("HTTP/1.1 {head}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    let mut connection = connection.into_inner().into_inner();
    connection.write_all(response.as_bytes()).await?;
    connection.shutdown().await?;
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::{Redirect, page, serve};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    #[test]
    fn the_address_names_the_context_if_that_needs_no_escaping() {
        assert_eq!(
            page("a:1", Some("admin@prod")),
            "https://a:1/console/?context=admin@prod"
        );
        assert_eq!(page("a:1", Some("a#b")), "https://a:1/console/");
        assert_eq!(page("a:1", None), "https://a:1/console/");
    }

    async fn ask(listener: &TcpListener, path: &str) -> String {
        let address = listener.local_addr().expect("an address");
        let mut client = TcpStream::connect(address).await.expect("connected");
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n");
        client.write_all(request.as_bytes()).await.expect("sent");
        let mut response = String::new();
        client.read_to_string(&mut response).await.expect("an answer");
        response
    }

    fn redirect(users: &[u32]) -> Redirect<'_> {
        Redirect {
            secret: "secret",
            url: "https://x/#token=t",
            users,
        }
    }

    fn is_refusal(response: &str) -> bool {
        response.starts_with("HTTP/1.1 404") && !response.contains("token")
    }

    #[tokio::test]
    async fn the_address_is_only_sent_to_a_client_with_the_secret() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let asking = async {
            let _unused = TcpStream::connect(address).await.expect("connected");
            let other = ask(&listener, "/favicon.ico").await;
            assert!(is_refusal(&other), "{other}");
            let ours = ask(&listener, "/secret").await;
            assert!(ours.contains("location: https://x/#token=t\r\n"), "{ours}");
        };
        let users = [rustix::process::geteuid().as_raw()];
        tokio::join!(asking, serve(&listener, redirect(&users)))
            .1
            .expect("served");
    }

    #[tokio::test]
    async fn another_user_with_the_secret_gets_nothing_and_does_not_use_it_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let users = [rustix::process::geteuid().as_raw() + 1];
        tokio::select! {
            served = serve(&listener, redirect(&users)) => panic!("the address is used up: {served:?}"),
            response = ask(&listener, "/secret") => assert!(is_refusal(&response), "{response}"),
        }
    }
}
