//! Compares with `ip`, `bridge`, `conntrack` and `nft` on the real kernel.
//! Each test has its own network namespaces.

use super::{Kernel, call};
use crate::nftables::{Batch, Data, Field, TableChange, Tuple};
use crate::{
    Address, Change, Event, Flow, KERNEL_PROTOCOL, LinkKind, LinkSetting, Mac, Neighbour, NeighbourTable,
    Protocol, Route, RouteKind, Rule, Scope, Socket, Verb, events,
};
use ipnet::IpNet;
use linux_raw_sys::netlink::{NETLINK_NETFILTER, NETLINK_ROUTE};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};
use std::time::Duration;

const UPLINK: &str = "echo 1 >/proc/sys/net/ipv6/conf/default/addr_gen_mode
    ip link add eth0 address 02:00:00:00:00:01 type veth peer name port address 02:00:00:00:00:02
    ip address add 10.0.0.1/24 dev eth0
    for link in lo eth0 port; do ip link set $link up; done";

/// Runs `work` in a new network namespace.
fn isolated<T: Send>(work: impl FnOnce(&Kernel) -> T + Send) -> T {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo; read end"]);
    let mut holder = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    holder
        .stdout
        .take()
        .unwrap()
        .read_exact(&mut [0])
        .expect("this test needs root");
    let namespace = File::open(format!("/proc/{}/ns/net", holder.id())).unwrap();
    holder.wait().unwrap();
    let inside = || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        sh(UPLINK);
        let waiting = Arc::new(());
        work(&Kernel {
            caller: Arc::downgrade(&waiting),
        })
    };
    std::thread::scope(|scope| scope.spawn(inside).join().unwrap())
}

fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

fn route(destination: &str, gateway: &str, device: Option<&str>) -> Route {
    Route {
        gateway: gateway.parse().ok(),
        device: device.map(str::to_owned),
        ..Route::new(net(destination), 177)
    }
}

fn neighbours() -> [Neighbour; 3] {
    use NeighbourTable::{Forwarding, Resolution};
    [
        (Resolution, "10.9.0.3"),
        (Resolution, "fe80::3"),
        (Forwarding, "10.9.0.3"),
    ]
    .map(|(table, address)| Neighbour {
        table,
        address: address.parse().unwrap(),
        mac: Mac([2, 0x74, 10, 9, 0, 3]),
    })
}

fn rule() -> Rule {
    Rule {
        source: net("10.244.0.0/16"),
        table: 177,
        priority: 178,
    }
}

fn devices() -> Vec<Change> {
    let vxlan = LinkKind::Vxlan {
        mac: Mac([2, 0x74, 10, 0, 0, 1]),
        id: 177,
        port: 8472,
        local: [10, 0, 0, 1].into(),
    };
    vec![
        Change::AddLink("vx".into(), vxlan),
        Change::SetLink("vx".into(), LinkSetting::Up),
        Change::SetLink("vx".into(), LinkSetting::Mtu(1350)),
        Change::AddLink("cni0".into(), LinkKind::Bridge),
        Change::SetLink("port".into(), LinkSetting::Master("cni0".into())),
    ]
}

fn routes(verb: Verb) -> Vec<Change> {
    let source = "10.0.0.1".parse().ok();
    let routes = [
        route("0.0.0.0/0", "10.0.0.9", None),
        route("10.244.2.0/24", "10.0.0.2", None),
        Route {
            is_on_link: true,
            source,
            ..route("10.244.3.0/24", "10.9.0.3", Some("vx"))
        },
        route("fd00:3::/64", "fe80::3", Some("vx")),
        Route {
            table: 177,
            ..route("10.0.0.2/32", "", Some("vx"))
        },
        Route {
            kind: RouteKind::UNREACHABLE,
            ..route("10.244.0.0/16", "", None)
        },
        Route {
            kind: RouteKind::UNREACHABLE,
            ..route("fd00::/16", "", None)
        },
        Route {
            protocol: KERNEL_PROTOCOL,
            source,
            ..route("10.244.1.0/24", "", Some("vx"))
        },
        Route {
            protocol: KERNEL_PROTOCOL,
            metric: Some(256),
            ..route("fd00:1::/64", "", Some("vx"))
        },
    ];
    routes.map(|route| Change::Route(verb, route)).into()
}

fn entries(verb: Verb) -> Vec<Change> {
    let addresses = [
        (
            "lo",
            Address {
                scope: Scope::HOST,
                label: Some("lo:own".into()),
                ..net("10.96.0.10/32").into()
            },
        ),
        (
            "vx",
            Address {
                skips_dad: true,
                ..net("fd00:7::1/64").into()
            },
        ),
        (
            "eth0",
            Address {
                lifetime: Some(9999),
                ..net("10.0.0.1/32").into()
            },
        ),
    ];
    let addresses = addresses.map(|(device, address)| Change::Address(verb, device.into(), address));
    [
        addresses,
        neighbours().map(|entry| Change::Neighbour(verb, "vx".into(), entry)),
    ]
    .concat()
}

fn apply_with_iproute2(change: &Change) -> bool {
    let words = change.to_string();
    let program = if words.starts_with("fdb") { "bridge" } else { "ip" };
    Command::new(program)
        .args(words.split(' '))
        .output()
        .unwrap()
        .status
        .success()
}

/// Returns what iproute2 shows, without timers and what follows a carrier after a delay.
fn shown() -> Vec<String> {
    let links: Vec<Value> = serde_json::from_str(&sh("ip -json -details address")).unwrap();
    let link = |link: &Value| {
        let info = &link["linkinfo"];
        let is_up = link["flags"].as_array().unwrap().contains(&json!("UP"));
        let vxlan = (info["info_kind"] == "vxlan").then_some([&info["info_data"], &link["address"]]);
        let port = &link["master"];
        json!([link["ifname"], link["mtu"], is_up, info["info_kind"], vxlan, port]).to_string()
    };
    let others = sh("ip -oneline address | sed 's/[0-9]\\{3\\}sec//g'
        ip -details route show table all | grep -v 'table local' | sed 's/linkdown //'
        ip -details rule; ip neighbour show nud permanent | sort; bridge fdb | grep dst | sort");
    links
        .iter()
        .map(link)
        .chain(others.lines().map(str::to_owned))
        .collect()
}

#[test]
fn as_root_changes_have_the_same_effect_as_with_iproute2() {
    let rule = |verb| vec![Change::Rule(verb, rule())];
    let removal = [routes(Verb::Delete), entries(Verb::Delete), rule(Verb::Delete)].concat();
    let addition = [devices(), routes(Verb::Add), entries(Verb::Add), rule(Verb::Add)].concat();
    let steps = [
        [
            devices(),
            routes(Verb::Prepend),
            entries(Verb::Replace),
            rule(Verb::Add),
        ]
        .concat(),
        addition.clone(),
        [routes(Verb::Replace), entries(Verb::Replace)].concat(),
        removal.clone(),
        removal,
        addition,
        vec![
            Change::DeleteLink("vx".into()),
            Change::AddLink("wg".into(), LinkKind::WireGuard),
        ],
        routes(Verb::Replace),
    ];
    let run = |apply: fn(&Kernel, &[Change]) -> Vec<bool>| {
        isolated(|kernel| {
            sh("ip route add 10.244.2.0/24 via 10.0.0.2 proto static");
            steps.each_ref().map(|step| (apply(kernel, step), shown()))
        })
    };
    let expected = run(|_, step| step.iter().map(apply_with_iproute2).collect());
    let found = run(|kernel, step| {
        kernel
            .apply_each(step)
            .unwrap()
            .iter()
            .map(Result::is_ok)
            .collect()
    });
    assert!(!expected[0].0.contains(&false), "{:?}", expected[0]);
    for (step, (found, expected)) in found.iter().zip(&expected).enumerate() {
        assert_eq!(found, expected, "step {step}");
    }
}

#[test]
fn as_root_what_iproute2_has_made_is_listed() {
    isolated(|kernel| {
        assert!(
            [devices(), routes(Verb::Add), entries(Verb::Add)]
                .concat()
                .iter()
                .all(apply_with_iproute2)
        );
        sh("ip rule add from 10.244.0.0/16 table 177 priority 178
            ip address add 10.8.0.1 peer 10.8.0.2/32 dev vx; ip address add fe80::1/64 dev vx
            ip neighbour add 10.9.0.4 dev vx lladdr 02:00:00:00:00:04 nud stale
            ip neighbour add 10.0.0.4 dev eth0 lladdr 02:00:00:00:00:04
            ip link add $(printf 'odd\\377') type bridge
            seq 2000 | sed 's|.*|route add fd01:&::/64 dev vx proto 99|' | ip -batch -");
        let links = kernel.links().unwrap();
        let link = |name| links.iter().find(|link| link.name == name).unwrap();
        let vx = link("vx");
        let bridge = link("cni0");
        assert_eq!((vx.mtu, vx.is_up, bridge.is_up), (1350, true, false));
        assert_eq!(vx.mac.unwrap().to_string(), "02:74:0a:00:00:01");
        assert_eq!(
            vx.subnets().collect::<Vec<_>>(),
            ["10.8.0.1/32", "fd00:7::1/64"].map(net)
        );
        assert_eq!((link("port").master, vx.master), (Some(bridge.index), None));
        assert_eq!(
            link("lo").addresses[1].to_string(),
            "10.96.0.10/32 scope 254 label lo:own"
        );
        let expires = link("eth0")
            .addresses
            .iter()
            .map(|address| address.lifetime.is_some());
        assert_eq!(expires.into_iter().collect::<Vec<_>>(), [false, true]);

        let mut routes: Vec<_> = kernel
            .routes(Some(177))
            .unwrap()
            .iter()
            .map(Route::to_string)
            .collect();
        routes.sort();
        let expected = [
            "0.0.0.0/0 via 10.0.0.9 dev eth0 proto 177",
            "10.0.0.2/32 dev vx table 177 proto 177",
            "10.244.2.0/24 via 10.0.0.2 dev eth0 proto 177",
            "10.244.3.0/24 via 10.9.0.3 dev vx onlink src 10.0.0.1 proto 177",
            "fd00:3::/64 via fe80::3 dev vx metric 1024 proto 177",
            "unreachable 10.244.0.0/16 proto 177",
            "unreachable fd00::/16 dev lo metric 1024 proto 177",
        ];
        assert_eq!(routes, expected);
        let all = kernel.routes(None).unwrap();
        assert_eq!(all.iter().filter(|route| route.protocol == 99).count(), 2000);
        assert_eq!(kernel.rules().unwrap(), [rule()]);
        assert_eq!(kernel.neighbours("vx").unwrap(), neighbours());
    });
}

#[test]
fn as_root_a_rejection_names_the_change_and_the_kernels_reason() {
    let change = Change::Route(Verb::Add, route("10.244.2.0/24", "10.7.0.1", None));
    let error = isolated(|kernel| kernel.apply(&[change]).unwrap_err()).to_string();
    let expected = "route add 10.244.2.0/24 via 10.7.0.1 proto 177: Nexthop has invalid gateway";
    assert!(error.starts_with(expected), "{error}");
}

#[test]
fn as_root_only_the_selected_flows_are_deleted() {
    isolated(|kernel| {
        sh("add='conntrack -I -t 999'; udp='-p udp --sport 1 --dport 53'
            $add -s 10.1.0.1 -d 10.96.0.5 -r 10.1.0.8 -q 10.1.0.1 $udp --reply-port-src 54 --reply-port-dst 1
            $add -s 10.1.0.2 -d 10.96.0.5 $udp -u SEEN_REPLY
            $add -s fd00::1 -d fd00::2 $udp
            $add -s 10.1.0.3 -d 10.1.0.4 -p icmp --icmp-type 8 --icmp-code 0 --icmp-id 7
            # Not every kernel has zones.
            $add -s 10.1.0.3 -d 10.96.0.5 $udp --zone 5 || true");
        let translated = Flow {
            protocol: Protocol::UDP,
            source: "10.1.0.1:1".parse().unwrap(),
            destination: "10.96.0.5:53".parse().unwrap(),
            reply_source: "10.1.0.8:54".parse().unwrap(),
            is_answered: false,
        };
        assert_eq!(kernel.flows(&|flow| flow.is_answered).unwrap().len(), 1);
        assert_eq!(
            kernel
                .flows(&|flow| flow.destination != flow.reply_source)
                .unwrap(),
            [translated]
        );
        kernel.delete_flows(&|flow| *flow != translated).unwrap();
        let left = sh("conntrack -L -f ipv4; conntrack -L -f ipv6");
        assert!(
            left.lines().count() == 1 && left.contains("src=10.1.0.8"),
            "{left}"
        );
        kernel
            .delete_flows(&|_| sh("conntrack -F").is_empty())
            .expect("a flow may end by itself");
    });
}

#[test]
fn as_root_a_batch_writes_elements_as_nft_does_or_not_at_all() {
    for (ip, address, batch) in [
        ("ip", "10.96.0.5", Batch::ipv4 as fn(_) -> _),
        ("ip6", "fd00::5", Batch::ipv6),
    ] {
        let address = Field::Address(address.parse().unwrap());
        let port = Field::Port(80);
        let indexed = Tuple::new(&[port, Field::Index(3)]);
        let served = Tuple::new(&[address, Field::Protocol(Protocol::UDP), port]);
        let id = Data::Tuple(Tuple::new(&[Field::Priority(0x7000_0010)]));
        let goto = Data::Goto("c".into());
        isolated(|kernel| {
            sh(&format!(
                "nft 'add table {ip} t; add chain {ip} t c
                add map {ip} t ids {{ typeof tcp dport . numgen random mod 4 : meta priority; }}
                add map {ip} t chains {{ typeof {ip} daddr . meta l4proto . th dport : verdict; }}
                add element {ip} t ids {{ {indexed} : {id} }}; add element {ip} t chains {{ {served} : {goto} }}'"
            ));
            let expected = sh("nft list ruleset");
            let socket = Socket::netfilter().unwrap();
            let commit = |fill: &dyn Fn(&mut Batch)| {
                let mut batch = batch("t");
                fill(&mut batch);
                (
                    kernel.commit(&socket, &batch.encode().unwrap()).is_ok(),
                    sh("nft list ruleset"),
                )
            };
            assert_eq!(kernel.has_table(&socket, "t").unwrap(), ip == "ip");
            assert_eq!(commit(&|_| ()), (true, expected.clone()));
            let (is_done, emptied) = commit(&|batch| {
                batch.delete("ids", [&indexed]);
                batch.delete("chains", [&served]);
            });
            assert!(is_done && !emptied.contains("elements"), "{emptied}");
            let filled = commit(&|batch| {
                batch.add("ids", [(&indexed, Some(&id))]);
                batch.add("chains", [(&served, Some(&goto))]);
            });
            assert_eq!(filled, (true, expected.clone()));
            let rejected = commit(&|batch| {
                batch.delete("missing", [&indexed]);
                batch.delete("ids", [&indexed]);
            });
            assert_eq!(rejected, (false, expected));
        });
    }
}

fn notified(protocol: u32, groups: &[u32], script: &str) -> Vec<Event> {
    let datagrams = isolated(|_| {
        let socket = netlink_sys::Socket::new(protocol.cast_signed()).unwrap();
        socket.bind_auto().unwrap();
        socket.set_nonblocking(true).unwrap();
        for group in groups {
            socket.add_membership(*group).unwrap();
        }
        sh(script);
        std::iter::from_fn(|| Some(socket.recv_from_full().ok()?.0)).collect::<Vec<_>>()
    });
    assert_eq!(
        events(&datagrams[0][..20]).collect::<Vec<_>>(),
        [Event::Unreadable]
    );
    datagrams.iter().flat_map(|datagram| events(datagram)).collect()
}

#[test]
fn as_root_notifications_are_decoded() {
    let script = "ip link add new type bridge; for verb in add del; do
        ip address $verb 10.1.0.1/24 dev new; ip route $verb 10.244.2.0/24 via 10.0.0.2 proto 177
        ip rule $verb from 10.244.0.0/16 table 177 priority 178; done";
    let found = notified(NETLINK_ROUTE, &[1, 5, 7, 8], script);
    let address = Address {
        label: Some("new".into()),
        ..net("10.1.0.1/24").into()
    };
    for event in [
        Event::Link("new".into()),
        Event::NewAddress(address.clone()),
        Event::DeletedAddress(address),
        Event::DeletedRoute(route("10.244.2.0/24", "10.0.0.2", None)),
        Event::DeletedRule(rule()),
    ] {
        assert!(found.contains(&event), "{event:?} in {found:?}");
    }
    let script = "nft 'add table t; add chain t c; add rule t c accept; add set t s { type mark; }'
        nft 'add element t s { 1 }'; nft flush chain t c; nft delete table t";
    let changes = notified(NETLINK_NETFILTER, &[7], script)
        .into_iter()
        .map(|event| match event {
            Event::Nftables {
                table,
                change,
                sender: 1..,
            } if table == "t" => change,
            other => panic!("{other:?}"),
        });
    assert_eq!(
        changes
            .filter(|change| *change != TableChange::Other)
            .collect::<Vec<_>>(),
        [
            TableChange::Elements,
            TableChange::RuleDeleted { chain: "c".into() },
            TableChange::Deleted
        ]
    );
}

#[tokio::test]
async fn a_call_that_has_timed_out_sends_no_further_request() {
    let (resume, stalled) = mpsc::channel();
    let (report, reported) = mpsc::channel();
    let late = call(Duration::ZERO, move |kernel| {
        stalled.recv().unwrap();
        report.send(kernel.links()).unwrap();
        Ok(())
    });
    assert_eq!(late.await.unwrap_err().kind(), ErrorKind::TimedOut);
    resume.send(()).unwrap();
    assert_eq!(reported.recv().unwrap().unwrap_err().kind(), ErrorKind::TimedOut);
    call(Duration::MAX, Kernel::links).await.unwrap();
    Kernel::call_blocking(Duration::MAX, Kernel::links).unwrap();
}

#[test]
fn listeners_of_both_families_are_listed_without_connections() {
    isolated(|kernel| {
        let listeners =
            ["10.0.0.1:22", "[::1]:443"].map(|address| std::net::TcpListener::bind(address).unwrap());
        let addresses = listeners
            .each_ref()
            .map(|listener| listener.local_addr().unwrap());
        let _connection = std::net::TcpStream::connect(addresses[0]).unwrap();
        assert_eq!(kernel.tcp_listeners().unwrap(), addresses);
    });
}
