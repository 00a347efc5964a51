//! The launcher with a scripted engine, whose container has its own files.

use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

const LAUNCHER: &str = env!("CARGO_BIN_EXE_trireme-launcher");
const SANDBOX: &str = "home/.local/state/trireme/enclosures/trireme";
const KUBECONFIG: &str = "home/.kube/config";

struct Client(tempfile::TempDir);

impl Client {
    /// `marks` are the files that change the engine's behaviour.
    fn new(marks: &[&str]) -> Self {
        let client = Self(tempfile::tempdir().expect("a directory"));
        // Read at run time, because another checkout with the same target directory may have built this test.
        let package = std::env::var("CARGO_MANIFEST_DIR").expect("set by cargo");
        for (script, path) in [("docker", "bin/docker"), ("trireme", "engine/image/trireme")] {
            // A file that this process has written could still be open in another test's child.
            let source = format!("{package}/tests/engine/{script}.sh");
            let mut install = Command::new("install");
            install.args(["-D", &source]).arg(client.path(path));
            assert!(install.status().expect("install").success());
        }
        fs::create_dir_all(client.path("home/work")).expect("a directory");
        for mark in marks {
            client.write(&format!("engine/{mark}"), "");
        }
        client
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().expect("a directory").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, text).expect(name);
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(LAUNCHER);
        command.args(line.split(' ')).current_dir(self.path("home/work"));
        command
            .env_clear()
            .env("HOME", self.path("home"))
            .env("ENGINE", self.path("engine"));
        command
            .env("LAUNCHER", LAUNCHER)
            .env("VERSION", env!("CARGO_PKG_VERSION"));
        command.env("PATH", format!("{}:/usr/bin:/bin", self.path("bin").display()));
        command
    }

    /// Returns both outputs.
    fn run(&self, line: &str, code: i32) -> String {
        let output = self.command(line).output().expect("the launcher");
        let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert_eq!(output.status.code(), Some(code), "{line}: {said}");
        said
    }

    /// Starts a chaos run, and waits until it catches signals.
    fn chaos(&self) -> Child {
        let mut child = self
            .command("chaos run")
            .stdout(Stdio::piped())
            .spawn()
            .expect("the launcher");
        let mut output = BufReader::new(child.stdout.as_mut().expect("an output"));
        output.read_line(&mut String::new()).expect("a line");
        child
    }
}

#[test]
fn a_cluster_shares_only_a_port_and_keeps_its_volume_until_it_is_deleted() {
    let client = Client::new(&[]);
    client.run("up", 0);
    let config = client.read(KUBECONFIG);
    assert!(!config.contains("unwanted"), "{config}");
    let (_, address) = config.split_once("https://127.0.0.1:").unwrap();
    let port = address.split(|c: char| !c.is_ascii_digit()).next().unwrap();
    let started = client.read("engine/started");
    assert!(
        started.contains(&format!("--publish=127.0.0.1:{port}:{port}\n")),
        "{started}"
    );
    assert!(started.contains("_20270102.bbbbbbbb\n"), "{started}");
    assert_eq!(started.matches("--volume").count(), 1, "{started}");
    assert!(client.run("mount a:/a", 1).contains("shares no files"));

    client.run("stop", 0);
    assert_eq!(client.run("status", 3), "data\n");
    assert!(!client.path("engine/running").exists());
    client.run("delete", 0);
    assert_eq!(fs::read_dir(client.path("engine/volumes")).unwrap().count(), 0);
    assert!(!client.path(SANDBOX).exists());
}

#[test]
fn named_files_and_input_reach_the_command_and_only_its_output_comes_back() {
    let client = Client::new(&[]);
    client.run("up", 0);
    client.write("home/key", "key ");
    client.write("input", "and input");
    let mut backup = client.command(&format!(
        "backup save --key-file ../key {}",
        client.path("saved").display()
    ));
    let output = backup
        .stdin(File::open(client.path("input")).unwrap())
        .output()
        .unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.status.success() && said.contains("Makefile isn't written"),
        "{said}"
    );
    assert_eq!(client.read("saved"), "key and input");
    let said = client.run("backup other --key-file ../key lost", 1);
    assert!(said.contains("isn't written"), "{said}");
    assert!(client.run("keys --pki pki", 1).contains("creates a directory"));
    assert_eq!(client.read("home/key"), "key ");
    assert!(!client.path("home/work/Makefile").exists());
    let copies = fs::read_dir(client.path("engine/root/run/trireme-client"));
    assert_eq!(copies.unwrap().count(), 0);
}

#[test]
fn a_start_keeps_what_others_write_to_the_kubeconfig_meanwhile() {
    let client = Client::new(&[]);
    client.write(KUBECONFIG, "before: a\n");
    client.run(
        &format!("up --meanwhile {}", client.path(KUBECONFIG).display()),
        0,
    );
    let config = client.read(KUBECONFIG);
    assert!(config.starts_with("before: a\nmeanwhile: b\n"), "{config}");
    assert!(config.contains("current-context: trireme\n"), "{config}");
}

#[test]
fn a_command_that_outlives_the_engine_is_ended_and_replaces_no_file() {
    let client = Client::new(&[]);
    client.run("up", 0);
    client.write("home/work/bundle", "whole");
    client.write("engine/lossy", "");
    let said = client.run("debug bundle bundle", 1);
    assert!(
        said.starts_with("running\nended\n") && said.contains("before the command did"),
        "{said}"
    );
    assert_eq!(client.read("home/work/bundle"), "whole");
}

#[test]
fn a_command_does_not_run_after_its_parser_has_crashed() {
    let client = Client::new(&[]);
    client.run("up", 0);
    assert!(client.run("crash", 1).contains("SIGKILL"));
}

#[test]
fn an_interrupted_command_cleans_up_also_if_its_client_is_killed() {
    let client = Client::new(&[]);
    client.run("up", 0);
    let chaos = client.chaos();
    kill_process(Pid::from_child(&chaos), Signal::INT).unwrap();
    assert_eq!(chaos.wait_with_output().unwrap().status.code(), Some(7));
    assert_eq!(client.read("home/work/chaos-report/report.json"), "healed\n");

    let mut chaos = client.chaos();
    chaos.kill().unwrap();
    assert_eq!(chaos.wait_with_output().unwrap().stdout, b"healed\n");
}

#[test]
fn a_service_keeps_its_port_and_answers_after_a_half_close() {
    let client = Client::new(&[]);
    client.run("up", 0);
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = server.local_addr().unwrap();
    let shown = client.run(&format!("service {target}"), 0);
    assert_eq!(client.run(&format!("service {target}"), 0), shown);
    let address = shown.trim().strip_prefix("web http://").unwrap();
    assert_ne!(address, target.to_string());

    let mut user = TcpStream::connect(address).unwrap();
    user.write_all(b"question").unwrap();
    user.shutdown(Shutdown::Write).unwrap();
    let (mut connection, _) = server.accept().unwrap();
    let mut heard = String::new();
    connection.read_to_string(&mut heard).unwrap();
    connection.write_all(b" answered").unwrap();
    drop(connection);
    user.read_to_string(&mut heard).unwrap();
    assert_eq!(heard, "question answered");

    let port = File::open(client.path(&format!("{SANDBOX}/ports/{target}"))).unwrap();
    client.run("delete", 0);
    // The forwarder has this lock until it ends.
    port.lock().unwrap();
    assert!(!client.path(SANDBOX).exists());
}

#[test]
fn a_cluster_of_release_0_3_needs_a_new_image_and_keeps_its_volume_and_its_mounts() {
    let client = Client::new(&["local", "old"]);
    let record = r#"{"version": 1, "kind": {"container": "docker"}, "id": 48879, "api_port": 0,
        "image": "own:1", "shared": ["/home/a"]}"#;
    client.write(&format!("{SANDBOX}/enclosure.json"), record);
    client.write("engine/volumes/trireme-trireme-0000beef/released", "");
    assert!(client.run("status", 1).contains("own:1 must be of this release"));

    fs::remove_file(client.path("engine/old")).unwrap();
    assert_eq!(client.run("status", 3), "released\n");
    let started = client.read("engine/started");
    assert!(
        started.contains("\nown:1\n") && started.contains("--volume=/tmp:/tmp\n"),
        "{started}"
    );
    assert_eq!(client.run("mount a:/a", 0), "mounted for 1000\n");
}
