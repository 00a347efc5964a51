//! A cluster for each test, with its own profile and kubeconfig. It is deleted at the end.

mod nonblocking;

use crate::clients::Clients;
pub use crate::host::{GO_SETTINGS, succeed, text};
use crate::host::{attempt, output, refusal};
use rustix::process::Pid;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use trireme_host::process::{Identity, Processes};

/// Enough for a busy two-core machine; a healthy run needs a tenth.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// A running cluster.
pub struct World {
    pub profile: String,
    /// The build of `trireme`.
    binary: PathBuf,
    directory: tempfile::TempDir,
    /// Whether the cluster is deleted with this value.
    is_owner: bool,
}

impl World {
    /// `trireme up` for a fresh profile whose name begins with `name`.
    pub fn up(name: &str, nodes: u8) -> Self {
        Self::with(name, &["--nodes", &nodes.to_string()])
    }

    /// `trireme up --topology` for a fresh profile whose name begins with `name`, with further arguments.
    pub fn topology(name: &str, topology: &str, args: &[&str]) -> Self {
        Self::with(name, &[&["--topology", topology], args].concat())
    }

    /// `trireme up` with these arguments for a fresh profile whose name begins with `name`.
    pub fn with(name: &str, args: &[&str]) -> Self {
        let world = Self::existing(&format!("e2e-{name}-{}", std::process::id()));
        println!("{}", world.trireme(&[&["up"], args].concat()));
        world
    }

    /// A cluster that is there already.
    pub fn existing(profile: &str) -> Self {
        Self::new(Path::new(crate::paths::trireme()), profile)
    }

    fn new(binary: &Path, profile: &str) -> Self {
        Self {
            profile: profile.to_owned(),
            binary: binary.to_owned(),
            directory: tempfile::tempdir().expect("a temporary folder"),
            is_owner: true,
        }
    }

    /// The same cluster, with files of its own and a kubeconfig that selects a new namespace.
    pub fn in_new_namespace(&self, namespace: &str) -> Self {
        let mut world = Self::existing(&self.profile);
        world.is_owner = false;
        std::fs::copy(self.kubeconfig(), world.kubeconfig()).expect("a kubeconfig");
        world.kubectl(&["config", "set-context", "--current", "--namespace", namespace]);
        world.kubectl(&["create", "namespace", namespace]);
        world.kubectl_until(&["get", "serviceaccount", "default"], |_| true);
        world
    }

    /// Runs `trireme ARGS -p PROFILE`, which must succeed. Returns its standard output.
    pub fn trireme(&self, args: &[&str]) -> String {
        succeed(self.trireme_command(args))
    }

    pub fn trireme_command(&self, args: &[&str]) -> Command {
        // What follows `--` is another program's.
        let end = args.iter().position(|arg| *arg == "--");
        let (own, others) = args.split_at(end.unwrap_or(args.len()));
        let mut command = Command::new(&self.binary);
        command.args(own).args(["-p", &self.profile]).args(others);
        // Under sudo, `trireme up` would also write to the user's own kubeconfig.
        command
            .env("KUBECONFIG", self.kubeconfig())
            .env_remove("SUDO_UID");
        command
    }

    /// Runs `trireme ARGS -p PROFILE`, which must fail. Returns its error message.
    pub fn trireme_refused(&self, args: &[&str]) -> String {
        refusal(self.trireme_command(args))
    }

    /// What `trireme status` reports, also if the cluster is unhealthy.
    pub fn status(&self) -> serde_json::Value {
        let output = self.trireme_command(&["status", "-o", "json"]).output();
        let output = output.expect("trireme");
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output.stderr)))
    }

    /// Runs `kubectl ARGS`, which must succeed. Returns its standard output.
    pub fn kubectl(&self, args: &[&str]) -> String {
        succeed(self.kubectl_command(args))
    }

    pub fn kubectl_command(&self, args: &[&str]) -> Command {
        let mut command = kubectl();
        command
            .args(args)
            .env("KUBECONFIG", self.kubeconfig())
            .env("HOME", self.directory.path());
        command
    }

    /// Runs `kubectl ARGS`, which must fail. Returns its error message.
    pub fn kubectl_refused(&self, args: &[&str]) -> String {
        refusal(self.kubectl_command(args))
    }

    /// `kubectl apply -f` of a manifest, with further arguments.
    pub fn apply(&self, manifest: &str, args: &[&str]) -> String {
        let path = self.file("manifest.yaml", manifest);
        let path = path.to_string_lossy();
        self.kubectl(&[&["apply", "-f", &path], args].concat())
    }

    pub fn file(&self, name: &str, content: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        std::fs::write(&path, content).expect("a file in the temporary folder");
        path
    }

    /// Repeats `kubectl ARGS` until `good` accepts its output.
    pub fn kubectl_until(&self, args: &[&str], good: impl Fn(&str) -> bool) -> String {
        crate::wait::for_output(self.kubectl_command(args), good)
    }

    /// URL of a Service, once something answers behind it.
    pub fn url(&self, service: &str) -> String {
        self.trireme(&["service", service, "--url"]).trim().to_owned()
    }

    /// The pid that `trireme` has recorded for a running component.
    /// A search by command line would also find its children between `fork` and `exec`.
    pub fn pid(&self, component: &str) -> Pid {
        let run = Path::new("/run/trireme").join(&self.profile);
        let found = Processes::new(&run, &self.state().join("logs")).find(component);
        let pid = found.and_then(|process| Pid::from_raw(process.pid));
        pid.unwrap_or_else(|| panic!("{component} isn't running"))
    }

    /// The directory with the cluster's data and logs.
    pub fn state(&self) -> PathBuf {
        Path::new("/var/lib/trireme").join(&self.profile)
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("config")
    }

    /// Deletes the cluster now, if it is this value's.
    pub fn delete(&mut self) -> anyhow::Result<()> {
        if std::mem::take(&mut self.is_owner) {
            output(&mut self.trireme_command(&["delete"]))?;
        }
        Ok(())
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if self.is_owner && std::thread::panicking() {
            let (_, logs) = attempt(&mut self.trireme_command(&["logs", "--tail", "40"]));
            eprintln!("--- logs\n{logs}");
        }
        if let Err(error) = self.delete() {
            eprintln!("{error:#}");
        }
    }
}

/// Starts clients that request a URL again and again.
pub fn callers(url: &str) -> Clients {
    let url = url.to_owned();
    Clients::start(2, Duration::from_millis(5), move |_| get(&url).map(drop))
}

/// The body of a response with status 200 to `GET http://host:port/path`, on a new connection.
pub fn get(url: &str) -> Result<String, String> {
    let rest = url.strip_prefix("http://").ok_or("not http")?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let ask = || -> std::io::Result<String> {
        let address = authority.parse().map_err(std::io::Error::other)?;
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(3))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let path = if path.is_empty() { "/" } else { path };
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nhost: {authority}\r\nconnection: close\r\n\r\n"
        )?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    };
    let answer = ask().map_err(|error| error.to_string())?;
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200") => Ok(body.to_owned()),
        _ => Err(format!("not a 200: {answer:?}")),
    }
}

/// Polls until it is true; false after [`WAIT_TIMEOUT`].
pub fn wait(mut condition: impl FnMut() -> bool) -> bool {
    crate::wait::poll(WAIT_TIMEOUT, || condition().then_some(()).ok_or(())).is_ok()
}

/// Whether all threads of a process have ended. The last one holds its locks and ports.
pub fn has_ended(pid: Pid) -> bool {
    Identity::from_pid(pid.as_raw_nonzero().get()).is_none()
}

pub fn kubectl() -> Command {
    let mut command = Command::new("kubectl");
    command.envs(GO_SETTINGS);
    command
}

pub fn has_words(line: &str, words: &[&str]) -> bool {
    words
        .iter()
        .all(|word| line.split_whitespace().any(|w| w == *word))
}

pub fn exists(path: &str) -> bool {
    Path::new(path).exists()
}
