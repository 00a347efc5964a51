//! A sick server is never worse than a dead one.
//!
//! Each fault hits each of three servers in turn, and begins with the store's leader. Meanwhile, clients of the
//! two others must create objects, a new Deployment's pod must reach the scheduler, and `status` must name the
//! server. Updates would prove nothing, because a full store still takes them.
//!
//! The tests print a table of the longest time for which a client of another server created nothing.

mod fault;

use crate::founding::lan;
use fault::Fault;
use std::time::{Duration, Instant};
use test_harness::clients::{Clients, History};
use test_harness::{Clock, Lan, Machine, wait};

/// How long systemd waits before it starts a server again.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// How many objects each client must create after `status` has named the server.
const CREATIONS: usize = 15;

#[test]
fn a_full_disk_on_any_server_stops_no_other() {
    run(&[Fault::NoSpace]);
}

/// Two days are too few for certificates to expire, so nothing but the comparison of clocks stops this server.
#[test]
fn a_server_with_a_wrong_clock_leaves_its_work_to_the_others() {
    let lan = lan();
    let mut cluster = Cluster::new(&lan);
    cluster.heal();
    let [first, other, _] = &cluster.servers;
    let holders =
        "-n kube-system get lease kube-scheduler kube-controller-manager -o jsonpath={..holderIdentity}";
    let endpoints = "get endpointslice kubernetes -o jsonpath={..addresses}";
    let address = format!("\"{}\"", first.address);
    other.kubectl_until(holders, |holders| holders.matches(first.name()).count() == 2);
    other.kubectl_until(endpoints, |listed| listed.contains(&address));

    cluster.clocks[0].shift_days(2);
    other.kubectl_until(holders, |holders| {
        holders.split_whitespace().count() == 2 && !holders.contains(first.name())
    });
    other.kubectl_until(endpoints, |listed| !listed.contains(&address));
    let (code, said) = other.attempt("status");
    let is_named = lines_about(first, &said).any(|line| line.contains("has a wrong clock"));
    assert!(code == Some(4) && is_named, "{said}");

    cluster.clocks[0].shift_days(0);
    other.kubectl_until(endpoints, |listed| listed.contains(&address));
    cluster.heal();
}

mod long {
    #[test]
    fn no_local_fault_of_any_server_stops_another() {
        super::run(&super::Fault::ALL);
    }
}

fn run(faults: &[Fault]) {
    let lan = lan();
    let mut cluster = Cluster::new(&lan);
    let mut table = "| fault | server 1 | server 2 | server 3 |\n|---|---|---|---|\n".to_owned();
    for fault in faults {
        let mut cells = [const { None }; 3];
        while let Some(next) = cells.iter().position(Option::is_none) {
            let leader = cluster.heal();
            let victim = if cells[leader].is_none() { leader } else { next };
            let pause = cluster.suffer(*fault, victim).as_secs_f64();
            let role = if victim == leader { ", led" } else { "" };
            println!("{} on server {}: {pause:.1} s{role}", fault.name(), victim + 1);
            cells[victim] = Some(format!("{pause:.1} s{role}"));
        }
        let cells: Vec<String> = cells.into_iter().flatten().collect();
        table += &format!("| {} | {} |\n", fault.name(), cells.join(" | "));
    }
    cluster.heal();
    println!("{table}");
}

struct Cluster {
    servers: [Machine; 3],
    clocks: [Clock; 3],
    restarted_at: Instant,
    deployments: usize,
}

impl Cluster {
    /// The servers stay as `init` and `join` have started them, because a restart changes who uses which member.
    fn new(lan: &Lan) -> Self {
        let servers = [1, 2, 3].map(|number| lan.machine(number));
        servers.iter().for_each(fault::prepare);
        let mut cluster = Self {
            clocks: servers.each_ref().map(Clock::new),
            servers,
            restarted_at: Instant::now(),
            deployments: 0,
        };
        cluster.start(0, None, "init --no-node");
        cluster.servers[0].wait_until_ready();
        // The second line is for servers.
        let line = cluster.servers[0].says("trireme join", 2);
        let token = line.rsplit(' ').next().expect("a token");
        let join = format!(
            "join {} --server --no-node --token {token}",
            cluster.servers[0].address
        );
        for index in [1, 2] {
            cluster.start(index, None, &join);
            cluster.servers[index].wait_until_ready();
        }
        cluster
    }

    fn start(&mut self, index: usize, limit: Option<&str>, line: &str) {
        let mut prefix = vec![self.clocks[index].variable()];
        prefix.extend(limit.into_iter().flat_map(|limit| ["prlimit", limit]));
        self.servers[index].start_with(&prefix, line);
    }

    /// Starts a server that has ended, as systemd would.
    fn supervise(&mut self, index: usize, limit: Option<&str>) {
        if self.restarted_at.elapsed() >= RESTART_DELAY && !fault::is_running(&self.servers[index]) {
            self.restarted_at = Instant::now();
            self.start(index, limit, "server --config /etc/trireme/server.yaml");
        }
    }

    /// Waits until `status` finds nothing wrong. Returns the index of the store's leader.
    fn heal(&mut self) -> usize {
        wait("the cluster doesn't heal", || {
            (0..3).for_each(|index| self.supervise(index, None));
            let (code, said) = self.servers[0].attempt("status");
            let leads = |server| lines_about(server, &said).any(|line| line.contains("leads"));
            let leader = self.servers.iter().position(leads);
            leader.filter(|_| code == Some(0)).ok_or(said)
        })
    }

    /// Returns the longest time for which a client of another server has created nothing.
    fn suffer(&mut self, fault: Fault, victim: usize) -> Duration {
        let others = [(victim + 1) % 3, (victim + 2) % 3];
        let clients = others.map(|index| creating_through(&self.servers[index]));
        for client in &clients {
            client.wait_for(1);
        }
        fault.begin(&self.servers[victim], &self.clocks[victim]);

        let named = wait(&format!("status doesn't name {}", fault.name()), || {
            self.supervise(victim, fault.limit_at_start());
            let (code, said) = self.servers[others[0]].attempt("status");
            // The line of a healthy part ends with its version.
            let complaint =
                lines_about(&self.servers[victim], &said).find(|line| !line.contains(", version"));
            let complaint = complaint.filter(|_| code == Some(4)).map(str::to_owned);
            complaint.ok_or(said)
        });
        println!("{named}");
        for client in &clients {
            client.wait_for(CREATIONS);
        }
        self.a_new_pod_reaches_the_scheduler(others[1]);
        wait("the sick server is ready, but creates nothing", || {
            self.supervise(victim, fault.limit_at_start());
            let succeeds = |line: &str| {
                let mut command =
                    self.servers[victim].kubectl_command(&format!("--request-timeout=10s {line}"));
                command.output().expect("kubectl").status.success()
            };
            let name = format!("create configmap sick-{}", self.deployments);
            let is_honest = succeeds(&name) || !succeeds("get --raw /readyz");
            is_honest.then_some(()).ok_or_else(String::new)
        });

        // The repair is part of the measurement, because the server's return must not disturb the others either.
        fault.end(&mut self.servers[victim], &self.clocks[victim]);
        self.heal();
        for client in &clients {
            client.wait_for(1);
        }
        let histories = clients.map(Clients::stop);
        let stored = self.servers[victim].config_maps();
        for history in &histories {
            history.assert_none_lost(&stored);
            history.failed.iter().for_each(|failure| println!("{failure}"));
        }
        histories.iter().map(longest_pause).max().expect("two clients")
    }

    /// There is no node, so the scheduler's verdict shows that it and the controllers work.
    fn a_new_pod_reaches_the_scheduler(&mut self, through: usize) {
        self.deployments += 1;
        let name = format!("app-{}", self.deployments);
        let server = &self.servers[through];
        server.kubectl(&format!("create deployment {name} --image=trireme/hello:1"));
        let reasons = format!("get pods -l app={name} -o jsonpath={{..reason}}");
        server.kubectl_until(&reasons, |reasons| reasons.contains("Unschedulable"));
    }
}

/// The lines of `status` for a server's store member and its API server.
fn lines_about<'a>(server: &Machine, status: &'a str) -> impl Iterator<Item = &'a str> {
    let address = format!("{}:", server.address);
    let is_about = move |line: &&str| {
        line.split_whitespace()
            .nth(1)
            .is_some_and(|word| word.starts_with(&address))
    };
    status.lines().filter(is_about)
}

/// Starts a client that knows only this server.
fn creating_through(server: &Machine) -> Clients {
    let url = format!(
        "https://{}:6443/api/v1/namespaces/default/configmaps",
        server.address
    );
    let flags = [
        "-sSkm30",
        "--fail-with-body",
        "--cert",
        "/etc/trireme/admin.crt",
        "--key",
        "/etc/trireme/admin.key",
        "-HContent-Type:application/json",
        "-d@-",
        &url,
    ];
    Clients::posting(server.command("curl", &flags), Duration::from_millis(250))
}

fn longest_pause(history: &History) -> Duration {
    let pauses = history
        .acknowledged
        .windows(2)
        .map(|pair| pair[1].ended - pair[0].ended);
    pauses.max().expect("several creations")
}
