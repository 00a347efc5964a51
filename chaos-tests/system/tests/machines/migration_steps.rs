//! The steps with which `trireme kubeadm import` and `export` stop and start kubeadm's control planes.
//!
//! etcd is real, and `kubeadm/kubelet.sh` stands in for the kubelet and kube-apiserver.

use crate::founding::lan;
use crate::migration::{SAMPLE, unpack};
use std::path::PathBuf;
use test_harness::host::Daemon;
use test_harness::paths;
use test_harness::{Machine, wait};

const KUBEADM: &str = "/var/backups/sample/kubernetes";
const DATA: &str = "/var/backups/etcd";
const CLUSTER: &str = "--initial-cluster=m1=http://10.77.0.1:2380,m2=http://10.77.0.2:2380";
const ALL: &str =
    "etcd.yaml kube-apiserver.yaml kube-controller-manager.yaml kube-scheduler.yaml kube-vip.yaml";

struct ControlPlane {
    /// Its children end with the machine.
    _kubelet: Daemon,
    machine: Machine,
}

impl ControlPlane {
    /// Gives the machine the sample's manifests, and a member of an etcd without TLS that has the
    /// sample's data.
    fn start(machine: Machine, name: &str) -> Self {
        unpack(&machine);
        let address = &machine.address;
        let member = format!(
            "--name={name} --data-dir={DATA} {CLUSTER} --initial-advertise-peer-urls=http://{address}:2380"
        );
        let flags = format!(
            "{member} --listen-peer-urls=http://{address}:2380 --advertise-client-urls=http://{address}:2379 \
             --listen-client-urls=http://127.0.0.1:2379,http://{address}:2379"
        );
        let flags: String = flags.split(' ').map(|flag| format!("    - {flag}\n")).collect();
        let manifest = format!(
            "apiVersion: v1\nkind: Pod\nspec:\n  containers:\n  - name: etcd\n    command:\n    - etcd\n{flags}"
        );
        std::fs::write(machine.path(&format!("{KUBEADM}/manifests/etcd.yaml")), manifest).expect("written");
        let script = format!(
            "cd {KUBEADM}/manifests; echo theirs > kube-vip.yaml
             sed -i -e 's|https://127.0.0.1:2379|http://127.0.0.1:2379|; s|10.77.0.1|{address}|' \
                 -e '/--etcd-c/d; /--etcd-keyfile/d; /--kubelet-client-/d; /--proxy-client-/d' kube-apiserver.yaml
             etcdctl snapshot restore {SAMPLE}/db --skip-hash-check {member}"
        );
        machine.run("sh", &["-ec", &script]);
        let directory = std::env::var("CARGO_MANIFEST_DIR").expect("set by cargo");
        let script = format!("{directory}/tests/machines/kubeadm/kubelet.sh");
        let mut kubelet = machine.command("sh", &[&script, KUBEADM]);
        Self {
            _kubelet: Daemon::spawn(&mut kubelet, &machine.path("/var/log/kubelet")).expect("started"),
            machine,
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.machine.path(&format!("{KUBEADM}/{name}"))
    }

    fn shell(&self, script: &str) -> String {
        let output = self
            .machine
            .run("sh", &["-ec", &format!("cd {KUBEADM}; {script}")]);
        output.trim().to_owned()
    }

    fn manifests(&self) -> String {
        self.shell("ls manifests | xargs")
    }

    fn wait_for_manifests(&self, expected: &str) {
        wait("the manifests are moved", || {
            let found = self.manifests();
            (found == expected).then_some(()).ok_or(found)
        });
    }

    fn wait_for_etcd(&self) {
        wait("etcd serves", || {
            let output = self.machine.output("etcdctl", &["get", "health"]);
            output.status.success().then_some(()).ok_or(format!("{output:?}"))
        });
    }

    /// Starts `trireme`, and kills it once the step has begun and only these manifests are active.
    fn interrupt(&self, line: &str, step: &str, manifests: &str) {
        let log = self.machine.path("/var/log/interrupted");
        let mut command = self
            .machine
            .command(paths::trireme(), &line.split(' ').collect::<Vec<_>>());
        let file = std::fs::File::create(&log).expect("a log");
        let mut child = command
            .stderr(file.try_clone().expect("a log"))
            .stdout(file)
            .spawn()
            .expect("started");
        wait(step, || {
            let has_ended = child.try_wait().expect("its status").is_some();
            let said = std::fs::read_to_string(&log).expect("a log");
            assert!(!has_ended, "{said}");
            said.contains(step).then_some(()).ok_or(said)
        });
        self.wait_for_manifests(manifests);
        child.kill().expect("it runs");
        child.wait().expect("collected");
    }

    /// The sample has neither a kubeconfig nor the API server's key, so the server's are used.
    fn borrow_certificates(&self) {
        self.shell(
            "cp /etc/trireme/apiserver.crt /etc/trireme/apiserver.key pki; cp /etc/trireme/admin.conf .",
        );
    }
}

#[track_caller]
fn assert_says(said: &str, words: &str) {
    assert!(said.contains(words), "{said}");
}

#[test]
fn two_control_planes_move_in_and_back_although_the_commands_are_interrupted() {
    let lan = lan();
    let mut first = ControlPlane::start(lan.machine(1), "m1");
    let mut second = ControlPlane::start(lan.machine(2), "m2");
    first.wait_for_etcd();
    second.wait_for_etcd();
    move_in(&mut first, &mut second);
    move_back(&first, &second);
}

fn move_in(first: &mut ControlPlane, second: &mut ControlPlane) {
    let import = format!("import --from {KUBEADM}");
    // A dry run ends as the import does, except that it lets the other control planes run.
    for (mode, last) in [("", "could still write"), (" --dry-run", "can be imported")] {
        let refusal = first
            .machine
            .refuses(&format!("{import} --address 10.200.0.1{mode}"));
        assert_says(&refusal, "is in the range of pods");
        let run = if mode.is_empty() {
            Machine::refuses
        } else {
            Machine::trireme
        };
        let said = run(&first.machine, &format!("{import}{mode}"));
        assert_says(&said, "`trireme kubeadm import --step-down` on: m2 ");
        assert_says(&said, last);
    }
    assert_eq!(first.manifests(), ALL);
    assert_eq!(first.shell("ls -A /etc/trireme"), "");

    for _repeated in 0..2 {
        second.machine.trireme(&format!("{import} --step-down"));
        assert_eq!(second.manifests(), "kube-vip.yaml");
    }
    assert_says(&second.machine.refuses(&import), "has stepped down");
    assert_says(
        &first.machine.refuses(&format!("{import} --step-down")),
        "the last control plane",
    );

    // Only once kube-apiserver has stopped does it show that another program has its port.
    let mut other = first.machine.command(
        "openssl",
        &["s_server", "-quiet", "-nocert", "-www", "-accept", "6443"],
    );
    let mut other = other.spawn().expect("started");
    wait("the port is taken", || {
        let sockets = first.shell("ss -lnt");
        sockets.contains(":6443").then_some(()).ok_or(sockets)
    });
    assert_says(
        &first.machine.refuses(&import),
        "the manifests of kubeadm's control plane are back",
    );
    assert_eq!(first.manifests(), ALL);
    other.kill().expect("it runs");
    other.wait().expect("collected");
    first.wait_for_etcd();

    first.shell("touch paused");
    first.interrupt(&import, "stopping etcd", "kube-vip.yaml");
    first.shell("etcdctl put /last written");
    std::fs::remove_file(first.file("paused")).expect("removed");
    wait("etcd stops", || {
        let output = first
            .machine
            .output("flock", &["-n", &format!("{DATA}/member/snap/db"), "true"]);
        output.status.success().then_some(()).ok_or("it runs".to_owned())
    });
    first.machine.start(&import);
    first
        .machine
        .says("trireme kubeadm import --join 10.77.0.1:6443", 1);
    assert_eq!(first.manifests(), "kube-vip.yaml");
    for mode in ["", " --dry-run"] {
        assert_says(
            &first.machine.refuses(&format!("{import}{mode}")),
            "has a Trireme cluster already",
        );
    }
    let said = std::fs::read_to_string(first.machine.log()).expect("a log");
    let token = said.lines().find_map(|line| line.split_once("--server --token "));
    let (_, token) = token.expect("a token for servers");
    second
        .machine
        .start_until_ready(&format!("{import} --join 10.77.0.1 --token {token}"));
    second.machine.kubectl("create namespace meanwhile");
    first.borrow_certificates();
    second.borrow_certificates();
}

fn move_back(first: &ControlPlane, second: &ControlPlane) {
    let export = format!("export --to-kubeadm --kubeadm-directory {KUBEADM}");
    let join = format!("{export} --join 10.77.0.1");
    assert_says(
        &first.machine.refuses(&export),
        "run `trireme leave` on the others",
    );
    assert_says(&second.machine.refuses(&join), "run `trireme leave` first");
    second.machine.trireme("leave");
    // Trireme's store isn't the etcd to join.
    second.machine.refuses(&join);
    first.shell("cp enc/enc.yaml enc/saved; sed -i s/key1/key2/ enc/enc.yaml");
    assert_says(
        &first.machine.refuses(&export),
        "--encryption-provider-config of kube-apiserver needs",
    );
    first.shell("mv enc/saved enc/enc.yaml");
    for plane in [first, second] {
        assert_eq!(plane.manifests(), "kube-vip.yaml");
        assert_eq!(plane.shell(&format!("ls {DATA}")), "member");
    }

    first.interrupt(&export, "waiting for kube-apiserver", ALL);
    // From now on, etcd has the newest data. Neither the server nor another export may replace them.
    first.shell("etcdctl put /after written");
    assert_says(&first.machine.refuses("init"), "was interrupted");
    assert_says(
        &first.machine.refuses(&format!("import --from {KUBEADM}")),
        "was interrupted",
    );
    for (plane, line) in [(first, &export), (second, &join), (second, &join)] {
        plane.shell("touch with-api");
        plane.machine.trireme(line);
        assert_eq!(plane.manifests(), ALL);
        assert_eq!(
            plane.shell(&format!("ls -d {DATA}/member.before-*/snap/db | wc -l")),
            "1"
        );
        assert!(!plane.machine.path("/etc/trireme/server.yaml").exists());
    }
    for key in ["/last", "/registry/namespaces/meanwhile", "/after"] {
        assert_eq!(second.shell(&format!("etcdctl get --keys-only {key}")), key);
    }
    let voters =
        first.shell("etcdctl member list | grep ', started, .*, false$' | cut -d, -f3 | sort | xargs");
    assert_eq!(voters, "m1 m2");
}
