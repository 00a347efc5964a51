use super::KubeApiserver;
use crate::pki::Pki;
use apiserver_server::Plugin;
use jiff::Timestamp;
use support::{Env, Random};

/// The flags that controller-runtime's envtest passes. `@` stands for its directory.
const ENVTEST: &str = "--allow-privileged=true --authorization-mode=RBAC --bind-address=127.0.0.1 --cert-dir=@/certs \
    --client-ca-file=@/ca.crt --disable-admission-plugins=ServiceAccount --etcd-servers=http://127.0.0.1:1 \
    --secure-port=2 --service-account-issuer=https://127.0.0.1:2/ --service-account-key-file=@/ca.crt \
    --service-account-signing-key-file=@/ca.key --service-cluster-ip-range=10.0.0.0/24";
const REQUIRED: &str =
    "--etcd-servers=http://s:1 --service-account-issuer i --service_account_signing_key_file=k";

fn read(line: &str) -> anyhow::Result<KubeApiserver> {
    KubeApiserver::read(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
}

#[test]
fn the_flags_of_envtest_give_a_server_whose_certificate_is_created_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::new(directory.path());
    pki.ensure(&[], &Random::from_os(), Timestamp::now())
        .expect("made");
    let options = read(&ENVTEST.replace('@', &directory.path().to_string_lossy())).expect("accepted");
    assert_eq!(options.notices, [""; 0]);
    let certificate = || {
        options.server(Env::production()).expect("a server");
        std::fs::read(directory.path().join("certs/apiserver.crt")).expect("created")
    };
    assert_eq!(certificate(), certificate());
}

#[test]
fn the_defaults_are_those_of_kube_apiserver() {
    let options = read(REQUIRED).expect("accepted");
    let reviewers = &options.protection.reviewers;
    assert_eq!(reviewers.authorization_mode, ["AlwaysAllow"]);
    assert_eq!(reviewers.anonymous_auth, Some(false));
    assert_eq!(options.api.disable_admission_plugins, [Plugin::NodeRestriction]);
    assert_eq!(options.tolerations.defaults().unreachable_seconds, 300);
}

#[test]
fn a_flag_works_or_is_logged_or_is_refused_by_name() {
    let with = |flags: &str| read(&format!("{REQUIRED} --authorization-mode=Node,RBAC {flags}"));
    let options =
        with("--secure-port 1 --secure-port=2 --anonymous-auth -v 4 --feature-gates= --allow-privileged");
    let options = options.expect("accepted");
    assert_eq!(
        (options.secure_port, options.protection.reviewers.anonymous_auth),
        (2, Some(true))
    );
    assert_eq!(
        options.notices,
        ["--v has no effect: TRIREME_LOG sets the level of the log"]
    );
    for (flag, why) in [
        ("--insecure-port=0", "unknown flag: --insecure-port"),
        (
            "--allow-privileged=false",
            "--allow-privileged is only supported with the value true",
        ),
        (
            "--audit-webhook-mode=batch",
            "--audit-webhook-mode isn't supported",
        ),
        (
            "--enable-admission-plugins=EventRateLimit",
            "EventRateLimit isn't implemented",
        ),
    ] {
        let error = with(flag).expect_err(flag).to_string();
        assert!(error.contains(why), "{error}");
    }
}
