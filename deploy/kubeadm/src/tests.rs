//! Imports a cluster that kubeadm and kube-apiserver have written.
//! `deploy/tests/machines/kubeadm/README.md` describes it.

use super::import::{Translated, open, translate};
use clap::Parser as _;
use flate2::read::GzDecoder;
use serde_json::{Value, json};
use std::path::Path;
use support::Env;
use tempfile::TempDir;
use trireme_machines::cli::operations::{Command, Kubeadm};
use trireme_machines::cli::{AnyCommand, Cli};

const API: &str = "kubernetes/manifests/kube-apiserver.yaml";

fn sample() -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let archive = &include_bytes!("../sample/cluster.tar.gz")[..];
    let unpacked = tar::Archive::new(GzDecoder::new(archive)).unpack(directory.path());
    unpacked.expect("the sample");
    directory
}

fn edit(file: &Path, from: &str, to: &str) {
    let text = std::fs::read_to_string(file).expect("a file");
    assert!(text.contains(from), "{from}");
    std::fs::write(file, text.replacen(from, to, 1)).expect("written");
}

fn with_flags(flags: &[&str]) -> TempDir {
    let sample = sample();
    let first = "    - kube-apiserver\n";
    let more: String = flags.iter().map(|flag| format!("    - {flag}\n")).collect();
    edit(&sample.path().join(API), first, &format!("{first}{more}"));
    sample
}

fn import(sample: &TempDir) -> Result<Translated, String> {
    let at = |name: &str| sample.path().join(name).display().to_string();
    let words = [
        "trireme",
        "kubeadm",
        "import",
        &at("db"),
        "--from",
        &at("kubernetes"),
        "--name",
        "m1",
    ];
    let AnyCommand::Operations(Command::Kubeadm(Kubeadm::Import(options))) = Cli::parse_from(words).command
    else {
        panic!("another command");
    };
    open(&sample.path().join("db"))
        .and_then(|source| translate(&Env::production(), &options, source))
        .map_err(|error| format!("{error:#}"))
}

fn settings(translated: &Translated) -> Value {
    serde_json::to_value(&translated.settings.server).expect("settings")
}

#[tokio::test]
async fn nothing_of_a_cluster_with_kubeadms_defaults_is_lost() {
    let translated = import(&sample()).expect("imported");
    assert_eq!(translated.losses, [""; 0]);
    let settings = settings(&translated);
    for (name, value) in [
        ("address", json!("10.77.0.1")),
        ("endpoint", json!(["api.example.com", "old-1", "10.77.0.1"])),
        ("service-cidr", json!("10.96.0.0/12")),
        ("pod-cidr", json!("10.200.0.0/16")),
        ("cni", json!("none")),
        (
            "disable",
            json!(["load-balancer", "dns", "default-storage-class"]),
        ),
        ("default-unreachable-toleration-seconds", json!(300)),
        ("kubelet-insecure-tls", json!(true)),
        (
            "encryption-provider-config",
            json!("/etc/trireme/encryption-config.yaml"),
        ),
    ] {
        assert_eq!(settings[name], value, "{name}");
    }
}

#[tokio::test]
async fn flags_are_carried_over_or_reported() {
    let sample = with_flags(&[
        "--service-node-port-range",
        "80-32767",
        "--service-account-issuer=https://id.example.com",
        "--default-unreachable-toleration-seconds=60",
        "--audit-policy-file=/etc/kubernetes/enc/policy.yaml",
        "--audit-log-path=/var/log/audit.log",
        "--token-auth-file=hunter2",
        "--service-account-lookup=False",
        "--unheard-of",
        "--audit-log-maxage=30",
        "--audit-log-maxbackup=50",
        "--audit-log-maxsize=100",
        "--audit-log-mode=blocking-strict",
        "--audit-log-compress=true",
    ]);
    let policy = sample.path().join("kubernetes/enc/policy.yaml");
    let rules = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";
    std::fs::write(&policy, rules).expect("written");
    let translated = import(&sample).expect("imported");
    let settings = settings(&translated);
    assert_eq!(settings["service-node-port-range"], "80-32767");
    assert_eq!(
        settings["service-account-issuer"],
        json!([
            "https://id.example.com",
            "https://kubernetes.default.svc.cluster.local"
        ])
    );
    assert_eq!(settings["default-unreachable-toleration-seconds"], 60);
    assert_eq!(settings["audit-policy-file"], json!(policy));
    assert_eq!(settings["audit-log-maxage"], 30);
    assert_eq!(
        translated.losses,
        [
            "--token-auth-file of kube-apiserver: Trireme has no such setting",
            "--service-account-lookup of kube-apiserver: this is always on",
            "--unheard-of of kube-apiserver: Trireme has no such setting",
            "--audit-log-mode of kube-apiserver: a request waits for its audit event, and is served even if that can't be written",
        ]
    );
    let mut unneeded = translated.without_effect.values().flatten();
    assert!(unneeded.any(|flag| flag == "--audit-log-compress"));
}

#[tokio::test]
async fn the_flags_of_kubespray_and_kind_are_read_by_their_meaning() {
    let sample = with_flags(&[
        "--anonymous-auth=False",
        "--service-account-lookup=True",
        "--request-timeout=1m0s",
        "--runtime-config=",
        "--audit-log-path=/var/log/audit.log",
        // The manifest's later value counts.
        "--allow-privileged=false",
    ]);
    let controllers = sample
        .path()
        .join("kubernetes/manifests/kube-controller-manager.yaml");
    let more = [
        "--terminated-pod-gc-threshold=12500",
        "--leader-elect-lease-duration=15s",
        "--tls-min-version=VersionTLS13",
        "--controllers=*,tokencleaner,bootstrapsigner",
    ];
    edit(
        &controllers,
        "--controllers=*,bootstrapsigner,tokencleaner",
        &more.join("\n    - "),
    );
    let translated = import(&sample).expect("imported");
    assert_eq!(translated.losses, [""; 0]);
    assert_eq!(settings(&translated)["anonymous-auth"], false);
}

#[tokio::test]
async fn an_unusable_value_or_a_variable_is_a_named_loss_and_the_rest_is_carried_over() {
    let sample = with_flags(&[
        "--enable-admission-plugins=Nonsense,AlwaysPullImages",
        "--audit-policy-file=/etc/kubernetes/enc/policy.yaml",
        "--audit-log-path=/var/log/audit.log",
    ]);
    let policy = sample.path().join("kubernetes/enc/policy.yaml");
    let rules = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";
    std::fs::write(&policy, rules).expect("written");
    let variable = "    env: [{name: HTTPS_PROXY, value: hunter2}]\n    image:";
    edit(&sample.path().join(API), "    image:", variable);
    let translated = import(&sample).expect("imported");
    let losses = &translated.losses;
    assert!(
        matches!(&losses[..], [variable, plugin] if variable.starts_with("the variable HTTPS_PROXY of kube-apiserver")
            && !variable.contains("hunter2") && plugin.starts_with("Nonsense in --enable-admission-plugins")),
        "{losses:?}"
    );
    let settings = settings(&translated);
    assert_eq!(
        settings["enable-admission-plugins"],
        json!(["AlwaysPullImages", "NodeRestriction"])
    );
    assert_eq!(settings["audit-policy-file"], json!(policy));
}

#[tokio::test]
async fn a_dual_stack_cluster_keeps_its_ranges() {
    let sample = sample();
    let controllers = sample
        .path()
        .join("kubernetes/manifests/kube-controller-manager.yaml");
    edit(&controllers, "10.200.0.0/16", "10.200.0.0/16,fd00:200::/56");
    for file in [controllers, sample.path().join(API)] {
        edit(&file, "10.96.0.0/12", "10.96.0.0/12,fd00:96::/112");
    }
    let settings = settings(&import(&sample).expect("imported"));
    assert_eq!(settings["service-cidr"], "10.96.0.0/12,fd00:96::/112");
}

#[tokio::test]
async fn objects_that_no_key_decrypts_are_named() {
    let sample = sample();
    edit(
        &sample.path().join("kubernetes/enc/enc.yaml"),
        "name: box",
        "name: other",
    );
    let losses = import(&sample).expect("translated").losses;
    assert!(
        matches!(&losses[..], [only] if only.starts_with("/registry/configmaps/") && only.contains("decrypts")),
        "{losses:?}"
    );
}

#[tokio::test]
async fn what_would_keep_the_server_from_working_is_found_beforehand() {
    let refusal = |sample: &TempDir| import(sample).err().expect("refused");
    let with_damaged = |file: &str| {
        let sample = sample();
        std::fs::write(sample.path().join(file), "junk").expect("written");
        refusal(&sample)
    };
    assert!(with_damaged("db").contains("not a bbolt database"));
    assert!(with_damaged("kubernetes/pki/ca.key").contains("failed to read the CA and its key"));
    assert!(with_damaged("kubernetes/pki/sa.key").contains("failed to read the service account keys"));
    assert!(refusal(&with_flags(&["--etcd-prefix=/other"])).contains("no readable namespaces below /other"));

    let sample = sample();
    let pki = sample.path().join("kubernetes/pki");
    let running = std::fs::File::open(sample.path().join("db")).expect("the database");
    running.lock().expect("locked");
    assert!(refusal(&sample).contains("etcd is still using"));
    drop(running);
    for (end, expected) in [("key", "isn't the key of the CA"), ("crt", "of another cluster")] {
        std::fs::copy(
            pki.join(format!("front-proxy-ca.{end}")),
            pki.join(format!("ca.{end}")),
        )
        .expect("copied");
        assert!(refusal(&sample).contains(expected), "{expected}");
    }
}

#[tokio::test]
async fn a_signing_key_that_no_public_key_matches_is_refused() {
    let sample = sample();
    let pki = sample.path().join("kubernetes/pki");
    std::fs::copy(pki.join("front-proxy-ca.key"), pki.join("sa.key")).expect("copied");
    let refusal = import(&sample).err().expect("refused");
    assert!(
        refusal.contains("matches no key in --service-account-key-file"),
        "{refusal}"
    );
}

#[tokio::test]
async fn only_the_four_manifests_of_the_control_plane_are_moved_and_none_is_overwritten() {
    let sample = sample();
    let directory = sample.path().join("kubernetes");
    // No process of another test has this data directory.
    edit(
        &directory.join("manifests/etcd.yaml"),
        "=/var/lib/etcd",
        "=/none/of/these",
    );
    std::fs::write(directory.join("manifests/kube-vip.yaml"), "theirs").expect("written");
    let active = || trireme_host::files::entries(&directory.join("manifests")).expect("listed");
    let pods = super::static_pods::StaticPods(&directory);
    let before = active();

    std::fs::write(directory.join("etcd.yaml"), "a copy").expect("written");
    pods.stop_all().await.expect_err("a file is in the way");
    assert_eq!(active(), before);
    std::fs::remove_file(directory.join("etcd.yaml")).expect("removed");

    for _repeated in 0..2 {
        pods.stop_all().await.expect("stopped");
        assert_eq!(active(), [directory.join("manifests/kube-vip.yaml")]);
    }
    pods.start(&super::static_pods::ALL).expect("started");
    assert_eq!(active(), before);
}

#[tokio::test]
async fn machines_join_at_the_endpoint_of_kubeadms_kubeconfig() {
    let sample = sample();
    let config = "clusters:\n- cluster:\n    server: https://10.77.0.1:6443\n";
    std::fs::write(sample.path().join("kubernetes/admin.conf"), config).expect("written");
    assert_eq!(
        settings(&import(&sample).expect("imported"))["endpoint"],
        json!(["10.77.0.1", "api.example.com", "old-1"])
    );
}
