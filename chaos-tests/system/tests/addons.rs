//! The add-ons as a user meets them, in images that are packed from their real programs.
//!
//! `cargo xtask addons` downloads the programs and runs this test. It needs root.

#![allow(clippy::unwrap_used, reason = "a test")]

use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use test_harness::host::Daemon;
use test_harness::images::Image;
use test_harness::world::{World, get, has_words, succeed, text, wait};

const ALL: &str = "ingress,registry,monitoring,logging,coredns";
const KINDS: &str = "all,configmaps,serviceaccounts,persistentvolumeclaims,networkpolicies,clusterroles,\
                     clusterrolebindings,ingressclasses";

#[test]
fn a_pushed_image_is_served_measured_and_remembered() {
    let world = World::up("addons", 1);
    load_images(&world);
    println!("{}", world.trireme(&["up", "--addons", ALL]));
    let pods = || world.kubectl(&["get", "pods", "-A", "-l", "trireme.io/addon", "-o", "name"]);
    let before = pods();
    let kubeconfig = world.kubeconfig();
    let mut again = Command::new(world.trireme_command(&[]).get_program());
    again
        .args(["addons", "enable", ALL, "--kubeconfig"])
        .arg(kubeconfig);
    succeed(again);
    assert_eq!(pods(), before, "a second `enable` restarts nothing");
    let list = world.trireme(&["addons", "list"]);
    let enabled = list.lines().filter(|line| has_words(line, &["enabled"]));
    assert_eq!(enabled.count(), 5, "{list}");

    push(&world, "docker.io/trireme/hello:1", "hello:7");
    world.kubectl(&["create", "deployment", "web", "--image=localhost:5000/hello:7"]);
    world.kubectl(&["expose", "deployment", "web", "--port=80"]);
    world.kubectl(&["create", "ingress", "web", "--rule=/*=web:80"]);
    let address = "jsonpath={.status.loadBalancer.ingress[0].ip}";
    let address = world.kubectl_until(&["get", "ingress", "web", "-o", address], |ip| !ip.is_empty());
    let pod = "jsonpath={.items[0].metadata.name}";
    let pod = world.kubectl_until(&["get", "pods", "-l", "app=web", "-o", pod], |name| {
        !name.is_empty()
    });
    answers(&format!("http://{address}/"), &pod);

    let prometheus = Forward::to(&world, "trireme-monitoring", 9090);
    let query = format!("http://{}/api/v1/query?query=", prometheus.address);
    answers(
        &format!("{query}container_memory_working_set_bytes%7Bpod=%22{pod}%22%7D"),
        &pod,
    );
    answers(
        &format!("{query}traefik_service_requests_total"),
        "default-web-80",
    );
    world.kubectl(&["exec", &pod, "--", "/hello", "resolve", "web"]);
    answers(
        &format!("{query}coredns_dns_requests_total%7Btype=%22A%22%7D"),
        "coredns",
    );
    answers(&format!("{query}trireme_leader_working"), "scheduler");
    answers(
        &format!("http://{}/api/v1/rules", prometheus.address),
        "TriremeNodeDown",
    );
    drop(prometheus);

    world.kubectl(&["delete", "pod", &pod]);
    let show = [
        "-n",
        "kube-system",
        "exec",
        "deploy/trireme-logging",
        "--",
        "/config/show",
        "default",
        &pod,
    ];
    let is_its_log = |log: &str| log.contains("hello stdout hello: serving on port 80");
    println!("{}", world.kubectl_until(&show, is_its_log));

    // The data outlasts `disable`.
    println!("{}", world.trireme(&["addons", "disable", ALL]));
    world.trireme(&["addons", "enable", "registry", "logging"]);
    assert!(is_its_log(&world.kubectl(&show)));
    world.kubectl(&[
        "run",
        "again",
        "--image=localhost:5000/hello:7",
        "--image-pull-policy=Always",
    ]);
    world.kubectl(&["wait", "pod/again", "--for=condition=Ready", "--timeout=120s"]);

    world.trireme(&["addons", "disable", ALL, "--delete-data"]);
    assert_eq!(
        world.kubectl(&["get", KINDS, "-A", "-l", "trireme.io/addon", "-o", "name"]),
        ""
    );
    world.kubectl(&["get", "ingress", "web"]);
    world.kubectl_until(&["-n", "kube-system", "get", "services"], |services| {
        services.contains("kube-dns")
    });
}

/// Waits until the response to a GET request contains `expected`.
fn answers(url: &str, expected: &str) {
    let mut last = Err(String::new());
    let found = wait(|| {
        last = get(url);
        last.as_ref().is_ok_and(|body| body.contains(expected))
    });
    assert!(found, "{url} lacks {expected}: {last:?}");
    println!("{url} has {expected}");
}

/// Pushes one of the node's images from this machine, and leaves no copy under the new name.
fn push(world: &World, image: &str, name: &str) {
    let registry = Forward::to(world, "trireme-registry", 5000);
    let pushed = format!("{}/{name}", registry.address);
    let socket = format!("/run/trireme/{0}/nodes/{0}-1/containerd.sock", world.profile);
    for args in [
        &["tag", image, &pushed][..],
        &["push", "--plain-http", &pushed],
        &["rm", &pushed],
    ] {
        let mut ctr = Command::new("ctr");
        ctr.args(["--address", &socket, "--namespace", "k8s.io", "images"])
            .args(args);
        succeed(ctr);
    }
}

/// A running `kubectl port-forward`.
struct Forward {
    _kubectl: Daemon,
    /// Kept open, because kubectl prints a line for each connection.
    _output: BufReader<ChildStdout>,
    address: String,
}

impl Forward {
    fn to(world: &World, service: &str, port: u16) -> Self {
        let service = format!("service/{service}");
        let port = format!(":{port}");
        let args = [
            "-n",
            "kube-system",
            "port-forward",
            "--address=127.0.0.1",
            &service,
            &port,
        ];
        let mut kubectl = world
            .kubectl_command(&args)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = BufReader::new(kubectl.stdout.take().unwrap());
        let mut line = String::new();
        // `Forwarding from 127.0.0.1:PORT -> PORT`
        output.read_line(&mut line).unwrap();
        Self {
            _kubectl: Daemon(kubectl),
            _output: output,
            address: line.split_whitespace().nth(2).expect("an address").to_owned(),
        }
    }
}

/// Packs each image that the add-ons name, with its program where the manifests look for it.
/// The programs have the versions that can be installed here, which may be older than the tags say.
fn load_images(world: &World) {
    let programs = std::env::var_os("TRIREME_ADDON_PROGRAMS").expect("set by `cargo xtask addons`");
    let conda = Path::new(&programs).join("conda/bin");
    let debian = Path::new(&programs).join("deb");
    let list: Vec<Value> = serde_json::from_str(&world.trireme(&["addons", "list", "-o", "json"])).unwrap();
    let names = list.iter().flat_map(|addon| addon["images"].as_array().unwrap());
    let names: BTreeSet<_> = names.map(|name| name.as_str().unwrap()).collect();
    for name in names {
        let (program, _) = name.rsplit('/').next().unwrap().split_once(':').unwrap();
        let (file, inside) = match program {
            "traefik" => (conda.join("traefik"), "usr/bin/traefik"),
            "prometheus" => (conda.join("prometheus"), "bin/prometheus"),
            "coredns" => (conda.join("coredns"), "coredns"),
            "registry" => (PathBuf::from("/usr/bin/docker-registry"), "bin/registry"),
            "syslog-ng" => (debian.join("usr/sbin/syslog-ng"), "usr/sbin/syslog-ng"),
            other => panic!("no program is known for the image {other}"),
        };
        let mut files = vec![(file, inside.to_owned())];
        let unpacked = |file: PathBuf| {
            let inside = file.strip_prefix(&debian).or(file.strip_prefix("/")).unwrap();
            let inside = inside.to_string_lossy().into_owned();
            (file, inside)
        };
        if program == "syslog-ng" {
            let entries = |directory: PathBuf| {
                std::fs::read_dir(directory)
                    .unwrap()
                    .map(|entry| entry.unwrap().path())
            };
            let versions = entries(debian.join("usr/lib/syslog-ng")).filter(|path| path.is_dir());
            let modules = versions.flat_map(entries);
            files.extend(modules.filter(|module| module.is_file()).map(unpacked));
            files.push(unpacked(debian.join("usr/sbin/syslog-ng-ctl")));
        }
        // `ldd` doesn't name the loader of a program that needs no library.
        let linked = files
            .iter()
            .map(|(file, _)| file.as_path())
            .chain([Path::new("/bin/true")]);
        let libraries: BTreeSet<_> = linked.flat_map(|file| libraries(file, &debian)).collect();
        files.extend(libraries.into_iter().map(unpacked));

        let mut image = Image::new();
        for (file, inside) in files {
            image.file(&inside, &std::fs::read(file).unwrap(), 0o755);
        }
        let archive = world.file("image.tar", "");
        image.pack(name, &archive);
        world.trireme(&["image", "load", &archive.to_string_lossy()]);
    }
}

/// A command that also finds the libraries of the unpacked Debian packages.
fn with_libraries(program: &Path, debian: &Path) -> Command {
    let triple = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
    let directories = ["usr/lib/syslog-ng".to_owned(), format!("usr/{triple}"), triple];
    let path = std::env::join_paths(directories.map(|directory| debian.join(directory))).unwrap();
    let mut command = Command::new(program);
    command.env("LD_LIBRARY_PATH", path);
    command
}

fn libraries(file: &Path, debian: &Path) -> Vec<PathBuf> {
    let output = with_libraries(Path::new("ldd"), debian)
        .arg(file)
        .output()
        .unwrap();
    let output = text(&output.stdout);
    let paths = output.split_whitespace().filter(|word| word.starts_with('/'));
    paths.map(PathBuf::from).collect()
}
