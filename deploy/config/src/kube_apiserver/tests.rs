use super::KubeApiserver;
use crate::pki::Pki;
use apiserver_server::{OptionalApi, Plugin};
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
fn as_root_a_cert_dir_of_any_layout_keeps_its_mode_and_its_other_files() {
    for layout in [
        "mkdir certs",
        "ln -s real certs",
        "mkdir certs; mount --bind real certs",
        "mkdir certs; mount -t tmpfs none certs",
    ] {
        let top = tempfile::tempdir().expect("a directory");
        let path = top.path().to_string_lossy();
        let shell = |script: &str| {
            trireme_host::command::run("sh", &["-ec", &format!("cd \"$0\"; {script}"), &path]).expect(script)
        };
        Pki::new(top.path())
            .ensure(&[], &Random::from_os(), Timestamp::now())
            .expect("made");
        let options = read(&ENVTEST.replace('@', &path)).expect("accepted");
        shell(&format!(
            "mkdir real; {layout}; chmod 755 certs; echo theirs > certs/apiserver.key"
        ));
        // As in kube-apiserver, half of a pair is an error.
        let half = options.server(Env::production()).is_ok();
        shell("mv certs/apiserver.key certs/apiserver.key.new");
        let whole = options.server(Env::production()).is_ok();
        let left = shell("cd certs; echo $(stat -c %a . apiserver.key; cat apiserver.key.new)");
        disk::mounts::unmount_below(top.path()).expect("unmounted");
        assert_eq!(
            (half, whole, left.trim()),
            (false, true, "755 600 theirs"),
            "{layout}"
        );
    }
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
    assert!(with("--runtime-config=api/all=true,api/v1,apps/v1=,batch/v1=1 --token-auth-file=f").is_ok());
    let notices = with("--endpoint-reconciler-type master-count")
        .expect("accepted")
        .notices;
    std::assert_matches!(&notices[..], [one] if one.contains("master-count has no effect"));
    let options = with("--runtime-config=apps/v1=false,batch/v1=0 --runtime-config=apps/v1=true");
    let batch = OptionalApi::find("batch/v1").expect("optional");
    assert_eq!(options.expect("accepted").disabled_apis, [batch]);
    for (flag, why) in [
        ("--runtime-config=api/all=true,api/v1=false", "isn't supported"),
        ("--runtime-config=policy/v1=false", "isn't supported"),
        ("--runtime-config=batch/v1=no", "isn't supported"),
        ("--authorization-policy-file=f", "need each other"),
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
