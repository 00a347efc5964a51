//! A node probes peers through a network that drops some of the probes.

use super::{Answer, Echo, Endpoints, MAX_PEERS, Paths, Probe, Sender};
use crate::pod_routes::{Carrier, OverlayPeers, PodRoute, PodRoutes, RouteOrigin};
use ipnet::Ipv4Net;
use serde_json::json;
use std::net::Ipv4Addr;

/// Tells whether a probe is answered while the routes have this carrier.
type Network = fn(Probe, Carrier) -> bool;

const HEALTHY: Network = |_, _| true;
const DEAD: Network = |_, _| false;
const ONLY_MACHINES: Network = |probe, _| target(probe).octets()[1] == 0;
const CLOUD: Network = |probe, carrier| {
    let is_direct = carrier == Carrier::Link
        || matches!(
            probe,
            Probe::Echo {
                kind: Echo::Direct,
                ..
            }
        );
    ONLY_MACHINES(probe, carrier) || !is_direct
};
const NO_PODS: Network = |probe, _| target(probe).octets()[3] < 10;

fn target(probe: Probe) -> Ipv4Addr {
    match probe {
        Probe::Echo { to, .. } => to,
        Probe::Syn(to) | Probe::Agent(to) => *to.ip(),
    }
}

/// Node N has the address 10.0.N.1 and the range 10.244.N.0/24. Node 0 probes, and node 1 has endpoints.
#[derive(Default)]
struct World {
    paths: Paths,
    plan: PodRoutes,
    endpoints: Endpoints,
    has_policies: bool,
    has_no_agents: bool,
    has_avoided: bool,
    writes: usize,
}

impl World {
    fn new(peers: u8) -> Self {
        let range = |n| Ipv4Net::new([10, 244, n, 0].into(), 24).unwrap();
        let mut world = Self::default();
        world.plan.own = Some(range(0));
        for n in 1..=peers {
            let route = PodRoute {
                node: format!("n{n}"),
                node_address: [10, 0, n, 1].into(),
                carrier: Carrier::Link,
                is_on_link: true,
                range_v6: None,
            };
            world.plan.others.insert(range(n), route);
        }
        let pods: Vec<_> = (10..16)
            .map(|n| json!({"addresses": [format!("10.244.1.{n}")], "nodeName": "n1"}))
            .collect();
        let slice = json!({"addressType": "IPv4", "ports": [{"port": 80}], "endpoints": pods});
        world
            .endpoints
            .update(None, Some(&serde_json::from_value(slice).unwrap()));
        world
    }

    fn carrier(&self) -> Carrier {
        self.paths.paths.values().next().unwrap().route.carrier
    }

    fn run(&mut self, rounds: u32, network: Network) -> &mut Self {
        let origin = RouteOrigin {
            node_name: None,
            address: [10, 0, 0, 1].into(),
            uplink: Default::default(),
            reserved: Default::default(),
            held: Default::default(),
        };
        for _ in 0..rounds {
            self.paths.follow(&origin, &self.plan);
            let mut probes = self.paths.probes(&self.endpoints, !self.has_policies);
            probes.retain(|probe| network(*probe, self.carrier()));
            let answers: Vec<_> = probes
                .into_iter()
                .map(|probe| match probe {
                    Probe::Echo {
                        kind: Echo::Expiring,
                        to,
                        ..
                    } => Answer::Error {
                        to,
                        from: [10, 0, to.octets()[2], 1].into(),
                    },
                    Probe::Echo { kind, to, .. } => Answer::Echo(kind, to),
                    Probe::Agent(to) if self.has_no_agents => Answer::Refused(*to.ip()),
                    Probe::Syn(to) | Probe::Agent(to) => Answer::Accepted(*to.ip()),
                })
                .collect();
            self.paths.record(&answers);
            self.has_avoided |= !self.paths.avoided().is_empty();
            if let Some(peers) = self.paths.overlay_change() {
                for route in self.plan.others.values_mut() {
                    route.carrier = if peers.has(route.node_address) {
                        Carrier::Overlay
                    } else {
                        Carrier::Link
                    };
                }
                self.plan.overlay_peers = peers;
                self.writes += 1;
            }
        }
        self
    }

    fn avoided(&self) -> String {
        format!("{:?}", self.paths.avoided())
    }

    fn faults(&self) -> String {
        self.paths.faults().to_string()
    }
}

#[test]
fn a_dead_machine_is_avoided_until_it_is_back_and_keeps_its_route() {
    for has_policies in [false, true] {
        let mut world = World {
            has_policies,
            ..World::new(1)
        };
        assert!(world.run(1, HEALTHY).paths.is_judged());
        assert_eq!(world.run(3, DEAD).avoided(), "[]");
        assert_eq!(world.run(1, DEAD).avoided(), "[10.244.1.0/24, 10.0.1.1/32]");
        assert_eq!(world.run(100, DEAD).faults(), "no answer from n1");
        world.has_no_agents = true;
        assert_eq!(world.run(100, ONLY_MACHINES).run(2, HEALTHY).avoided(), "[]");
        assert_eq!((world.faults().as_str(), world.writes), ("", 0));
    }
}

#[test]
fn a_peer_that_drops_only_probes_has_no_fault() {
    let networks: [(bool, Network); 5] = [
        (
            false,
            |probe, _| matches!(probe, Probe::Syn(to) if to.port() == 80),
        ),
        (false, |probe, _| target(probe).octets()[3] == 15),
        (true, NO_PODS),
        (true, |probe, _| {
            matches!(
                probe,
                Probe::Echo {
                    kind: Echo::Expiring,
                    ..
                }
            )
        }),
        (
            true,
            |probe, _| matches!(probe, Probe::Syn(to) if to.port() != 80),
        ),
    ];
    for (index, (has_policies, network)) in networks.into_iter().enumerate() {
        for healthy_rounds in [0, 5] {
            let mut world = World {
                has_policies,
                ..World::new(1)
            };
            world.run(healthy_rounds, HEALTHY).run(100, network);
            assert!(world.paths.is_judged() && !world.has_avoided, "{index}");
            assert_eq!((world.faults().as_str(), world.writes), ("", 0), "{index}");
        }
    }
}

#[test]
fn a_peer_that_does_not_forward_loses_only_its_pods() {
    let mut world = World::new(1);
    assert_eq!(world.run(40, NO_PODS).avoided(), "[10.244.1.0/24]");
    assert_eq!((world.faults().as_str(), world.writes), ("no answer from n1", 0));
}

#[test]
fn endpoints_that_are_gone_are_no_fault_of_the_network_if_the_peer_says_so() {
    for (sender, expected) in [(1, ""), (0, "no answer from n1")] {
        let mut world = World::new(1);
        let absent = Answer::Absent {
            to: [10, 244, 1, 10].into(),
            from: [10, 0, sender, 1].into(),
        };
        world.run(20, NO_PODS).paths.record(&[absent]);
        assert_eq!(world.run(20, NO_PODS).faults(), expected);
    }
}

#[test]
fn a_lossy_path_is_reported_and_costs_no_endpoint() {
    let mut world = World::new(1);
    for _ in 0..6 {
        assert_eq!(world.faults(), "");
        world.run(3, HEALTHY).run(2, DEAD);
    }
    assert_eq!(world.faults(), "many packets don't reach n1");
    assert_eq!(world.run(32, HEALTHY).faults(), "");
    assert!(!world.has_avoided);
}

#[test]
fn lost_full_size_packets_are_reported_and_cost_no_endpoint() {
    let mut world = World::new(1);
    let narrow: Network = |probe, _| !matches!(probe, Probe::Echo { size: 1401.., .. });
    assert!(!world.run(5, narrow).paths.is_judged());
    assert_eq!(world.run(30, narrow).faults(), "full-size packets don't reach n1");
    assert_eq!(world.run(1, HEALTHY).faults(), "");
    assert!(!world.has_avoided);
}

#[test]
fn the_overlay_is_used_while_the_direct_route_fails_also_after_a_restart() {
    for (peers, value) in [(2, "10.0.1.1,10.0.2.1"), (60, "all")] {
        let mut world = World::new(peers);
        assert_eq!(world.run(15, CLOUD).avoided(), "[]");
        world.paths = Paths::default();
        world.run(100, CLOUD).run(100, DEAD).run(1, CLOUD);
        assert_eq!(world.plan.overlay_peers.value().as_deref(), Some(value));
        assert_eq!(world.run(80, HEALTHY).carrier(), Carrier::Link);
        assert_eq!(world.writes, 2);
    }
}

#[test]
fn an_overlay_that_does_not_help_is_given_up_and_tried_less_often() {
    let mut world = World::new(1);
    assert_eq!(world.run(1000, ONLY_MACHINES).faults(), "no answer from n1");
    assert_eq!((world.carrier(), world.writes), (Carrier::Link, 12));
    world.plan.overlay_peers = OverlayPeers::Always;
    assert_eq!(world.run(1000, ONLY_MACHINES).writes, 12);
}

#[test]
fn a_large_cluster_needs_no_more_probes() {
    let mut world = World::new(250);
    world.run(1, HEALTHY);
    assert_eq!(world.paths.probes(&Endpoints::default(), true).len(), MAX_PEERS);
}

#[test]
fn only_a_whole_error_about_our_own_probe_is_an_answer() {
    let sender = Sender {
        source: [10, 244, 0, 1].into(),
        cookie: [1, 2],
        flow: 3,
    };
    let to = Ipv4Addr::new(10, 244, 1, 2);
    let probe = sender.echo(Echo::Expiring, to, 0);
    assert_eq!(probe[20..], [8, 0, 0xf2, 0xfc, 3, 1, 2, 2]);
    let error = [&probe[..20], &[11, 0, 0, 0, 0, 0, 0, 0], &probe].concat();
    assert_eq!(
        sender.echo_answer(&error),
        Some(Answer::Error {
            to,
            from: sender.source
        })
    );
    assert!((0..error.len()).all(|length| sender.echo_answer(&error[..length]).is_none()));
    assert_eq!(
        Sender {
            cookie: [2, 1],
            ..sender
        }
        .echo_answer(&error),
        None
    );
}
