//! The scenarios, each on machines of its own.

use super::faults;
use super::inventory::Inventory;
use super::report::Report;
use super::setup::{boot, input, install};
use super::workload::Workload;
use crate::writer::while_writing;
use anyhow::{Context as _, ensure};
use test_harness::Machine;
use test_harness::debian::network::{self, Network};
use test_harness::host::{self, Daemon};
use test_harness::pages::{self, GREETING, Reader, Typed};
use test_harness::switch::BRIDGE;
use test_harness::wait::until;

/// What `trireme delete` leaves for other local clusters: empty mount points, locks, and root's kubeconfig.
const LEFT_BY_DELETE: [&str; 22] = [
    "/etc/trireme",
    "/root/.kube/config",
    "/run/calico",
    "/run/cilium",
    "/run/flannel",
    "/run/istio-cni",
    "/run/netns",
    "/run/nri",
    "/run/trireme",
    "/run/trireme-agent",
    "/run/trireme/ha.lock",
    "/run/trireme/trireme.lock",
    "/run/ztunnel",
    "/var/lib/calico",
    "/var/lib/kubelet",
    "/var/lib/longhorn",
    "/var/lib/trireme",
    "/var/lib/trireme-agent",
    "/var/lib/trireme-server",
    "/var/lib/trireme/slots.lock",
    "/var/log/containers",
    "/var/log/pods",
];
pub const OPERATIONS: &str = "docs/operations.md";

/// The README's first five minutes on one machine.
#[test]
fn readme() -> anyhow::Result<()> {
    let report = &mut Report::default();
    let (_, machines) = boot("readme", &["laptop"])?;
    let before = install(&machines)?;
    let laptop = &machines[0];
    report.prerequisite("up", || laptop.enter("sudo trireme up").map(drop))?;
    let (on_one_server, on_three) = first_five_minutes()?;
    let mut reader = Reader::default();
    report.step("the first five minutes", || {
        reader.follow(&on_one_server, &machines)
    });
    report.step("the loss of a server", || reader.follow(&on_three, &machines));
    report.step("delete", || {
        laptop.enter("sudo trireme delete -p ha && sudo trireme delete")?;
        before[0].expect_nothing_new_but(laptop, &LEFT_BY_DELETE)
    });
    report.finish()
}

/// Returns the commands of the README's first five minutes: those for any cluster, and those that
/// start another one.
fn first_five_minutes() -> anyhow::Result<(Vec<Typed>, Vec<Typed>)> {
    let mut commands = pages::commands("README.md", "The first five minutes");
    let up = commands
        .iter()
        .position(|typed| typed.command.contains("trireme up"));
    let rest = commands.split_off(up.context("the README starts no second cluster")?);
    Ok((commands, rest))
}

/// The five machines of the README and of the page about operations.
#[test]
fn operations() -> anyhow::Result<()> {
    let report = &mut Report::default();
    let commands = pages::commands(OPERATIONS, "Five machines, five commands");
    let in_readme = pages::commands("README.md", "Clusters on several machines");
    ensure!(
        in_readme.iter().all(|typed| commands.contains(typed)),
        "the README has commands for several machines that {OPERATIONS} lacks"
    );
    let (network, machines) = boot("operations", &["m1", "m2", "m3", "w1", "w2"])?;
    let before = install(&machines)?;
    let mut reader = Reader::default();
    for typed in &commands {
        let name = format!(
            "{}$ {}",
            typed.machine.as_deref().unwrap_or_default(),
            typed.command
        );
        report.prerequisite(&name, || reader.follow(std::slice::from_ref(typed), &machines))?;
    }
    let workload = Workload::create(&network, &machines[0], &["w1", "w2"])?;
    report.step("five machines, five commands", || {
        workload.check()?;
        wait_for_health(&machines[0])?;
        machines[0].enter("sudo trireme doctor").map(drop)
    });
    leave(report, &machines, &before, &workload);
    report.finish()
}

/// A cluster outlasts the faults of a real S3 server, and returns from it when all servers are lost.
#[test]
fn bucket() -> anyhow::Result<()> {
    let (_, mut machines) = boot("bucket", &["m1", "m2", "m3", "new", "s3"])?;
    install(&machines)?;
    crate::bucket::outlast_faults_and_restore(&mut machines, "s3.test", crate::bucket::Setup::AtFounding);
    Ok(())
}

/// A server and a worker, both with pods, go through one fault after the other.
#[test]
fn faults() -> anyhow::Result<()> {
    let report = &mut Report::default();
    let (network, mut machines) = boot("faults", &["m1", "w1"])?;
    let before = install(&machines)?;
    let mut reader = Reader::default();
    reader.type_on(&machines[0], "sudo trireme init")?;
    reader.type_on(&machines[1], "sudo trireme join m1 --token TOKEN")?;
    let workload = Workload::create(&network, &machines[0], &["m1", "w1"])?;
    workload.check()?;
    let mut step = |name: &str, fault: &dyn Fn(&mut [Machine]) -> anyhow::Result<()>| {
        report.step(name, || fault(&mut machines).and_then(|()| workload.check()));
    };
    step("a power cut", &|all| faults::cut_power(all, &workload));
    step("the nftables service", &|all| {
        all.iter().try_for_each(faults::flush_rules)
    });
    step("a firewall", &|all| {
        all.iter().try_for_each(faults::enable_firewall)
    });
    step("a reboot", &|all| faults::reboot(&mut all[0], &workload));
    step("a new address", &|all| {
        faults::change_address(&mut all[1], &workload)
    });
    step("a wrong clock", &|all| {
        let (server, workers) = all.split_at_mut(1);
        faults::wrong_clock(&server[0], &mut workers[0], &workload)
    });
    step("a full disk", &|all| faults::fill_disk(&all[1], &workload));
    step("removing and installing the package", &|all| {
        all[1].enter("sudo apt-get remove --yes trireme && ! systemctl is-active trireme-agent")?;
        all[1].enter("sudo apt-get install ./trireme_*.deb").map(drop)
    });
    leave(report, &machines, &before, &workload);
    report.finish()
}

/// The kernel's WireGuard, a virtual IP, and the systemd cgroup driver.
/// The worker uses the machine's own containerd.
#[test]
fn settings() -> anyhow::Result<()> {
    let report = &mut Report::default();
    let (network, machines) = boot("settings", &["m1", "w1"])?;
    let server = &machines[0];
    let worker = &machines[1];
    worker.enter(
        "containerd config default | sed -e 's|SystemdCgroup = false|SystemdCgroup = true|' -e 's|/opt/cni/bin|/usr/lib/cni|' \
         -e 's|sandbox_image = .*|sandbox_image = \"localhost/trireme/pause:1\"|' > config.toml; \
         sudo mv config.toml /etc/containerd/; sudo systemctl restart containerd",
    )?;
    install(&machines)?;
    let virtual_ip = network::address(100);
    let mut reader = Reader::default();
    let init = format!("sudo trireme init --cni wireguard --cgroup-driver systemd --virtual-ip {virtual_ip}");
    report.prerequisite("init", || reader.type_on(server, &init).map(drop))?;
    let join = "sudo trireme join m1 --token TOKEN --container-runtime-endpoint unix:///run/containerd/containerd.sock";
    report.prerequisite("join", || reader.type_on(worker, join).map(drop))?;
    let mut workload = Workload::create(&network, server, &["m1", "w1"])?;
    report.step("the virtual IP", || {
        workload.server = virtual_ip.to_string();
        workload.check()?;
        let ready = format!("--context=trireme@{virtual_ip} get --raw /readyz");
        until("the virtual IP's context works", || {
            server.query(&format!(
                "sudo kubectl --kubeconfig /etc/trireme/admin.conf {ready}"
            ))
        })
        .map(drop)
    });
    workload.server.clone_from(&server.address);
    report.step("the systemd cgroup driver", || {
        let slices = "systemctl list-units --plain --no-legend 'trireme_*pod*.slice' | grep active";
        machines
            .iter()
            .try_for_each(|machine| machine.enter(slices).map(drop))
    });
    report.step("WireGuard", || {
        worker.enter("ip -details link show trireme-wg | grep -w wireguard")?;
        expect_encryption(&network, &workload, server, worker)
    });
    report.step("the first five minutes on the machine's own containerd", || {
        worker.upload(&network.file("admin.conf"), "admin.conf")?;
        worker.enter("mkdir .kube && mv admin.conf .kube/config")?;
        let (commands, _) = first_five_minutes()?;
        reader.follow(&commands, &machines[1..])
    });
    report.finish()
}

/// Captures the traffic between two nodes while their pods talk.
fn expect_encryption(network: &Network, workload: &Workload, a: &Machine, b: &Machine) -> anyhow::Result<()> {
    let mut tcpdump = network.command("tcpdump");
    tcpdump.args([
        "-Z",
        "root",
        "--immediate-mode",
        "-U",
        "-w",
        "capture.pcap",
        "-i",
        b.name(),
    ]);
    // The router's requests to node ports are plain HTTP.
    tcpdump.arg(format!("not host {}", network::ROUTER));
    let capture = network.spawn(&mut tcpdump, "tcpdump.log")?;
    until("tcpdump runs", || Ok(network.file("capture.pcap").metadata()?))?;
    workload.check()?;
    drop(capture);
    let read = |filter: &str| {
        host::output(
            network
                .command("tcpdump")
                .args(["-Z", "root", "-nAr", "capture.pcap", filter]),
        )
    };
    let tunnel = read(&format!("udp port 51871 and host {}", a.address))?;
    let packets = tunnel.matches("51871: UDP").count();
    let plain = read("ip")?.matches(GREETING).count();
    println!("{packets} packets in the tunnel, {plain} in plain text");
    ensure!(packets > 0 && plain == 0, "the traffic isn't encrypted");
    Ok(())
}

/// Both kinds of external store in the page about operations.
#[test]
fn store() -> anyhow::Result<()> {
    let report = &mut Report::default();
    let on_etcd = pages::commands(OPERATIONS, "An external store");
    let on_own = pages::commands(OPERATIONS, "Moving the store");
    let (network, machines) = boot("store", &["m1", "t1"])?;
    let before = install(&machines)?;
    let server = &machines[0];
    let member = &machines[1];
    let etcd = start_etcd(&network, server)?;
    report.step("an existing etcd", || {
        Reader::default().follow(&on_etcd, &machines)?;
        Workload::create(&network, server, &["m1"])?.check()?;
        wait_for_health(server)
    });
    report.step("m1 leaves etcd", || delete_cluster(server, &before[0]));
    drop(etcd);
    report.step("a store on its own machine", || {
        let mut reader = Reader::default();
        reader.type_on(server, "sudo trireme init")?;
        // The objects are written before the store moves, so they have to move with it.
        let workload = Workload::create(&network, server, &["m1"])?;
        workload.check()?;
        reader.type_on(server, "sudo trireme token create --store")?;
        reader.follow(&on_own, &machines)?;
        let has_moved = format!("sudo grep -F {}:2379 /etc/trireme/server.yaml", member.address);
        until("the server has given up its member", || server.query(&has_moved))?;
        let is_named = format!("sudo trireme status | grep -E '^ +m1 +{}:6443'", server.address);
        until("the status names the server", || server.enter(&is_named))?;
        workload.check()?;
        wait_for_health(server)
    });
    for (machine, before) in machines.iter().zip(&before) {
        report.step(&format!("{} leaves", machine.name()), || {
            delete_cluster(machine, before)
        });
    }
    report.finish()
}

/// Starts Debian's etcd on the router, at the addresses on the page, and gives `server` its
/// client certificate.
fn start_etcd(network: &Network, server: &Machine) -> anyhow::Result<Daemon> {
    let addresses = [network::address(7), network::address(8)];
    let names = addresses.map(|address| format!("IP:{address}")).join(",");
    let signed =
        format!("-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:false -addext subjectAltName={names}");
    for (name, options) in [("ca", ""), ("etcd", &signed), ("client", &signed)] {
        let request = format!(
            "req -x509 -newkey rsa:2048 -noenc -subj /CN={name} -keyout {name}.key -out {name}.crt {options}"
        );
        host::output(network.command("openssl").args(request.split_whitespace()))?;
    }
    for file in ["ca.crt", "client.crt", "client.key"] {
        server.upload(&network.file(file), file)?;
    }
    for address in addresses {
        network.ip(&format!("address add {address}/24 dev {BRIDGE}"))?;
    }
    let urls = addresses
        .map(|address| format!("https://{address}:2379"))
        .join(",");
    let arguments = format!(
        "--listen-client-urls {urls} --advertise-client-urls {urls} --cert-file etcd.crt --key-file etcd.key \
         --client-cert-auth --trusted-ca-file ca.crt"
    );
    network.spawn(
        network.command("etcd").args(arguments.split_whitespace()),
        "etcd.log",
    )
}

/// Three servers and a worker of the previous release get the package, while pods run and a client writes.
#[test]
fn upgrade() -> anyhow::Result<()> {
    let report = &mut Report::default();
    let previous = &input("TRIREME_VM_PREVIOUS")?;
    let (network, machines) = boot("upgrade", &["m1", "m2", "m3", "w1"])?;
    let before = install(&machines)?;
    for machine in &machines {
        machine.upload(previous, "previous")?;
        machine.enter("sudo install previous /usr/bin/trireme && trireme --version")?;
    }
    let mut reader = Reader::default();
    report.prerequisite("init of the previous release", || {
        reader.type_on(&machines[0], "sudo trireme init").map(drop)
    })?;
    for (machine, role) in machines[1..].iter().zip([" --server", " --server", ""]) {
        let join = format!("sudo trireme join {}{role} --token TOKEN", machines[0].address);
        report.prerequisite("join of the previous release", || {
            reader.type_on(machine, &join).map(drop)
        })?;
    }
    let workload = Workload::create(&network, &machines[0], &["m1", "w1"])?;
    report.step("pods on the previous release", || workload.check());
    report.step("an upgrade", || {
        let containers = || workload.kubectl("get pods -o jsonpath={..containerID}");
        let running = containers()?;
        ensure!(!running.is_empty(), "no container runs");
        let install = "sudo apt-get install --reinstall --yes ./trireme_*.deb";
        machines.iter().try_for_each(|machine| machine.enter(install).map(drop))?;
        while_writing(&machines[0], &machines[3], || {
            machines.iter().try_for_each(|machine| machine.enter("sudo trireme upgrade").map(drop))
        }).0?;
        for machine in &machines {
            machine.enter("pids=$(pgrep --exact trireme); for pid in $pids; do sudo test /proc/$pid/exe -ef /usr/bin/trireme; done")?;
        }
        until("the cluster has a desired state", || {
            machines[0].enter("test $(sudo trireme status | grep -c 'up to date') = 7")
        })?;
        workload.check()?;
        ensure!(containers()? == running, "containers were restarted");
        wait_for_health(&machines[0])
    });
    leave(report, &machines, &before, &workload);
    report.finish()
}

/// Waits until `trireme status` calls the cluster healthy.
/// After a restart, the leaders have yet to be elected.
pub fn wait_for_health(server: &Machine) -> anyhow::Result<()> {
    until("the cluster is healthy", || server.enter("sudo trireme status")).map(drop)
}

/// Removes a machine that has the last copy of a cluster's data or keys.
fn delete_cluster(machine: &Machine, before: &Inventory) -> anyhow::Result<()> {
    machine.enter("sudo trireme leave --delete-cluster")?;
    before.expect_nothing_new(machine)
}

/// Removes the machines from the last to the first, as the page about operations describes it.
fn leave(report: &mut Report, machines: &[Machine], before: &[Inventory], workload: &Workload) {
    for (index, (machine, before)) in machines.iter().zip(before).enumerate().rev() {
        let name = machine.name();
        report.step(&format!("{name} leaves"), || {
            if index == 0 {
                machine.enter("sudo trireme leave --delete-cluster")?;
            } else {
                workload.kubectl(&format!("drain {name} --ignore-daemonsets"))?;
                machine.enter("sudo trireme leave")?;
                workload.kubectl(&format!("delete node {name} --ignore-not-found"))?;
            }
            before.expect_nothing_new(machine)
        });
    }
}
