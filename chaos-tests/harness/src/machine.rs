//! A machine on which tests run commands as an operator would.

use crate::host::{directory, link_or_copy, quietly, remove_cgroups, run};
use crate::processes;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// The directories of which each machine has its own copy.
const DIRECTORIES: [&str; 10] = [
    "/etc/trireme",
    "/var/lib/trireme-server",
    "/var/lib/trireme-agent",
    "/run/trireme-agent",
    "/var/log",
    "/var/lib/kubelet",
    "/var/lib/cni",
    "/var/backups",
    "/etc/cni/net.d",
    "/opt/cni/bin",
];
/// The timeout for waits. It allows for unoptimised code on a busy machine with two cores.
const PATIENCE: Duration = Duration::from_secs(180);

/// Turns off Go's garbage collector, which takes a third of the CPU time of kubectl's start.
pub(crate) const NO_COLLECTION: (&str, &str) = ("GOGC", "off");

pub struct Machine {
    directory: PathBuf,
    namespace: String,
    pub address: String,
    /// The machine's own copy of `trireme`, which an upgrade may replace.
    program: PathBuf,
    /// Processes that were started in the foreground.
    running: Vec<Child>,
}

impl Machine {
    pub(crate) fn new(path: PathBuf, namespace: String, address: String, program: &Path) -> Self {
        let machine = Self {
            directory: directory(&path),
            namespace,
            address,
            program: path.join("trireme"),
            running: Vec::new(),
        };
        machine.install(program);
        for name in ["mnt", "uts"] {
            File::create(machine.directory.join(name)).expect("a file");
        }
        // Network namespaces of pods are files in /run/netns.
        let mut script = "set -e; mount --make-rshared /; mount -t tmpfs tmpfs /run/netns".to_owned();
        for (number, place) in DIRECTORIES.iter().enumerate() {
            std::fs::create_dir_all(place).expect("a mount point");
            let own = directory(&machine.directory.join(number.to_string()));
            script.push_str(&format!("; mount --bind {} {place}", own.display()));
        }
        script.push_str(&format!("; hostname {}", machine.namespace));
        let pin = |what: &str| format!("--{what}={}", machine.directory.join(&what[..3]).display());
        // `mount` is pinned in `mnt`.
        let mounts = format!("--mount={}", machine.directory.join("mnt").display());
        unshare(&[&mounts, &pin("uts"), "sh", "-c", &script]);
        machine
    }

    /// Replaces the machine's program on disk. Running processes continue.
    ///
    /// # Panics
    /// When the program can't be copied.
    pub fn install(&self, program: &Path) {
        let fresh = self.program.with_extension("new");
        link_or_copy(program, &fresh);
        std::fs::rename(&fresh, &self.program).expect("replaced");
    }

    /// The path of a file on the machine, such as `/etc/trireme/admin.conf`, as the test process sees it.
    ///
    /// # Panics
    /// When the file isn't in one of the machine's own directories.
    pub fn path(&self, file: &str) -> PathBuf {
        let (number, rest) = DIRECTORIES
            .iter()
            .enumerate()
            .find_map(|(number, place)| Some((number, file.strip_prefix(place)?)))
            .expect("in one of the machine's folders");
        self.directory
            .join(number.to_string())
            .join(rest.trim_start_matches('/'))
    }

    /// The host name of the machine and name of its node.
    pub fn name(&self) -> &str {
        &self.namespace
    }

    /// Gives the machine its own `/etc/hosts`, with these names and addresses.
    ///
    /// # Panics
    /// When it can't be mounted.
    pub fn resolves(&self, hosts: &[(&str, &str)]) {
        let lines = hosts.iter().map(|(name, address)| format!("{address} {name}\n"));
        let file = self.directory.join("hosts");
        std::fs::write(
            &file,
            format!("127.0.0.1 localhost\n{}", lines.collect::<String>()),
        )
        .expect("written");
        self.run("mount", &["--bind", &file.to_string_lossy(), "/etc/hosts"]);
    }

    /// Replaces the machine's address, as DHCP would.
    pub fn move_to(&mut self, address: &str) {
        let script = "ip address del $0/24 dev eth0; ip address add $1/24 dev eth0; ip route replace default via 10.77.0.254";
        self.run("sh", &["-ec", script, &self.address, address]);
        address.clone_into(&mut self.address);
    }

    pub fn command(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/{}", self.namespace))
            .arg(format!("--mount={}", self.directory.join("mnt").display()))
            .arg(format!("--uts={}", self.directory.join("uts").display()))
            .args(["--", program])
            .args(args)
            .stdin(Stdio::null());
        if program == "kubectl" {
            command.envs([NO_COLLECTION]);
        }
        command
    }

    /// Starts `trireme` with these arguments. It stays in the foreground, because there is no systemd here.
    pub fn start(&mut self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let output = File::options()
            .create(true)
            .append(true)
            .open(self.log())
            .expect("a log");
        let mut command = self.command(&self.program.to_string_lossy(), &words);
        command.stderr(output.try_clone().expect("a log")).stdout(output);
        self.running.push(command.spawn().expect("started"));
    }

    /// Waits until a line of the output begins with `words` for the `times`th time.
    /// Returns the rest of that line.
    pub fn says(&mut self, words: &str, times: usize) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let said = std::fs::read_to_string(self.log()).unwrap_or_default();
            let mut found = said.lines().filter_map(|line| line.trim().strip_prefix(words));
            if let Some(rest) = found.nth(times - 1) {
                return rest.trim().to_owned();
            }
            let last = self.running.last_mut().expect("something runs");
            let ended = last.try_wait().expect("its status");
            assert!(
                ended.is_none() && Instant::now() < deadline,
                "{} doesn't say {words:?} ({ended:?}):\n{}",
                self.namespace,
                tail(&said)
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    pub fn log(&self) -> PathBuf {
        self.directory.join("log")
    }

    /// Runs a command that must succeed. Returns its output.
    pub fn run(&self, program: &str, args: &[&str]) -> String {
        let output = self.output(program, args);
        assert!(
            output.status.success(),
            "{}: {program} {args:?}: {}{}",
            self.namespace,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub fn output(&self, program: &str, args: &[&str]) -> Output {
        self.command(program, args).output().expect("nsenter")
    }

    pub fn trireme(&self, line: &str) -> String {
        self.run(
            &self.program.to_string_lossy(),
            &line.split(' ').collect::<Vec<_>>(),
        )
    }

    /// Runs `trireme`, which may fail. Returns its exit code and all of its output.
    pub fn attempt(&self, line: &str) -> (Option<i32>, String) {
        let words: Vec<&str> = line.split(' ').collect();
        let output = self.output(&self.program.to_string_lossy(), &words);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code(), said)
    }

    /// Runs `trireme` with arguments that it must reject. Returns all of its output.
    pub fn refuses(&self, line: &str) -> String {
        let (code, said) = self.attempt(line);
        assert!(code != Some(0), "{}: {line}: {said}", self.namespace);
        said
    }

    /// Like [`Machine::refuses`], for a command that would otherwise stay in the foreground.
    pub fn refuses_to_start(&mut self, line: &str) -> String {
        let before = std::fs::read_to_string(self.log()).unwrap_or_default().len();
        self.start(line);
        let child = self.running.last_mut().expect("started");
        wait(&format!("the refusal of {line}"), || {
            match child.try_wait().expect("its status") {
                Some(status) if !status.success() => Ok(()),
                status => Err(format!("its exit status is {status:?}")),
            }
        });
        self.running.pop();
        std::fs::read_to_string(self.log())
            .expect("a log")
            .split_off(before)
    }

    /// Starts `trireme` like [`Machine::start`], and waits until it says that it is ready.
    pub fn start_until_ready(&mut self, line: &str) {
        let said = std::fs::read_to_string(self.log()).unwrap_or_default();
        let before = said
            .lines()
            .filter(|line| line.trim().starts_with("ready"))
            .count();
        self.start(line);
        self.says("ready", before + 1);
    }

    /// Runs stock kubectl with this server's kubeconfig.
    pub fn kubectl(&self, line: &str) -> String {
        self.run("kubectl", &kubectl(line))
    }

    /// Repeats `kubectl` until `good` accepts its output.
    pub fn kubectl_until(&self, line: &str, good: impl Fn(&str) -> bool) -> String {
        let mut last = String::new();
        wait(&format!("kubectl {line}"), || {
            let output = self.output("kubectl", &kubectl(line));
            last = format!(
                "{}{}",
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr)
            );
            if output.status.success() && good(&last) {
                Ok(())
            } else {
                Err(last.clone())
            }
        });
        last
    }

    /// Asks the started processes to stop, and waits until they have.
    ///
    /// # Panics
    /// When they don't stop in time.
    pub fn stop(&mut self) {
        for mut child in self.running.drain(..).rev() {
            run("kill", &["-TERM", &child.id().to_string()]);
            wait("a process that was asked to end", || {
                match child.try_wait().expect("its status") {
                    Some(_) => Ok(()),
                    None => Err("it runs".to_owned()),
                }
            });
        }
    }

    /// Kills all processes at once, as a power failure does.
    pub fn kill(&mut self) {
        processes::kill(&self.namespace);
        for mut child in self.running.drain(..) {
            child.wait().expect("collected");
        }
    }

    /// Removes everything in a directory of the machine.
    pub fn wipe(&self, place: &str) {
        for entry in std::fs::read_dir(self.path(place)).expect("a folder").flatten() {
            let path = entry.path();
            if path.is_dir() {
                std::fs::remove_dir_all(path).expect("removed");
            } else {
                std::fs::remove_file(path).expect("removed");
            }
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let said = std::fs::read_to_string(self.log()).unwrap_or_default();
            eprintln!("--- {}\n{}", self.namespace, tail(&said));
        }
        self.kill();
        for name in ["mnt", "uts"] {
            quietly("umount", &["-l", &self.directory.join(name).to_string_lossy()]);
        }
        quietly("ip", &["netns", "delete", &self.namespace]);
        remove_cgroups(&format!("*/trireme-{}*", self.namespace));
    }
}

/// Runs `unshare`, if necessary on one CPU after the other. A mount namespace can only be pinned
/// to a file of an older one, and in a container, Linux 6.18 determines the age from numbers that
/// each CPU assigns by itself.
fn unshare(args: &[&str]) {
    let processors = std::thread::available_parallelism().expect("processors").get();
    let tried = (0..processors).any(|processor| {
        let list = processor.to_string();
        let mut command = Command::new("taskset");
        command.args(["--cpu-list", &list, "unshare"]).args(args);
        command.output().expect("taskset").status.success()
    });
    if !tried {
        // Run it once more, to panic with its error message.
        run("unshare", args);
    }
}

fn kubectl(line: &str) -> Vec<&str> {
    let mut args = vec!["--kubeconfig", "/etc/trireme/admin.conf"];
    args.extend(line.split(' '));
    args
}

fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(40)..].join("\n")
}

/// Repeats `attempt` until it succeeds.
///
/// # Panics
/// When it doesn't succeed in time, with the last reason.
pub fn wait(what: &str, mut attempt: impl FnMut() -> Result<(), String>) {
    let start = Instant::now();
    while let Err(reason) = attempt() {
        assert!(start.elapsed() < PATIENCE, "{what}: {reason}");
        std::thread::sleep(poll_interval(start.elapsed()));
    }
}

/// The pause between two attempts. It grows in long waits, because most attempts start a program
/// such as kubectl.
pub fn poll_interval(waited: Duration) -> Duration {
    (waited / 8).clamp(Duration::from_millis(100), Duration::from_millis(500))
}
