//! The state of the path to one peer. All durations are numbers of rounds.

use super::endpoints::Endpoints;
use super::probe::{Answer, Echo, Probe};
use crate::owners::AGENT_PORT;
use crate::pod_routes::{Carrier, PodRoute};
use ipnet::{IpNet, Ipv4Net};
use std::net::{Ipv4Addr, SocketAddrV4};

/// After this much silence, Services avoid the peer.
const LOST: u32 = 4;
/// After this many answers in a row, they use it again.
const BACK: u32 = 2;
/// After this much silence on a direct route, the overlay is tried.
const BLOCKED: u32 = 10;
/// After this much silence in the overlay, the direct route is tried again.
const OVERLAY_TRIAL: u32 = 25;
/// A fault is reported after this long, by which time the overlay has been tried.
const LASTING: u32 = 30;
/// A direct route that works for this long replaces the overlay.
const PROVEN: u32 = 75;
/// Each failed trial of the overlay doubles the time until the next one, up to this often.
const MAX_DOUBLINGS: u32 = 7;
/// A path is lossy if the echoes of the last 64 rounds have this many gaps, and until 32 rounds have none.
const MANY_GAPS: u32 = 6;
const FULL_SIZE_INTERVAL: u32 = 10;
/// So many further endpoints are tried in a round after a miss.
const WITNESSES: usize = 2;

/// Returns a node's own address in its pod range, which the device `cni0` has.
pub(super) fn gateway(range: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(range.network().to_bits() | 1)
}

/// For how many rounds in a row something has answered, or hasn't.
#[derive(Default, Clone, Copy)]
struct Streak {
    answered: u32,
    missed: u32,
}

impl Streak {
    fn record(&mut self, has_answered: bool) {
        (self.answered, self.missed) = if has_answered {
            (self.answered.saturating_add(1), 0)
        } else {
            (0, self.missed.saturating_add(1))
        };
    }
}

/// What has answered in one round.
#[derive(Default)]
struct Heard {
    pod: Option<Ipv4Addr>,
    absent_pod: bool,
    node: bool,
    small: bool,
    full_size: bool,
    direct: bool,
    machine: bool,
    closed_port: bool,
}

pub(super) struct Path {
    range: Ipv4Net,
    pub route: PodRoute,
    mtu: u16,
    /// The endpoint that has answered last.
    witness: Option<Ipv4Addr>,
    /// Whether only the answer of a pod shows that the path works.
    expects_pod: bool,
    delivery: Streak,
    /// Like `delivery`, but an endpoint that no longer exists isn't the network's fault.
    network: Streak,
    /// A bit for each round in which the peer's node has answered the echo. The lowest is the latest.
    echoes: u64,
    pub is_lossy: bool,
    has_delivered: bool,
    is_lost: bool,
    /// The answers of the peer's node or pods since the carrier has changed.
    carrier: Streak,
    direct: Streak,
    /// The rounds of the carrier's present silence in which the peer's machine and agent seemed to run.
    blocked: u32,
    /// For how long nothing of the peer has answered. `None` if its machine's address never has.
    machine_missed: Option<u32>,
    sends_full_size: bool,
    full_size: Streak,
    failed_trials: u32,
}

impl Path {
    pub fn new(range: Ipv4Net, route: PodRoute) -> Self {
        Self {
            range,
            route,
            mtu: 0,
            witness: None,
            expects_pod: false,
            delivery: Streak::default(),
            network: Streak::default(),
            echoes: 0,
            is_lossy: false,
            has_delivered: false,
            is_lost: false,
            carrier: Streak::default(),
            direct: Streak::default(),
            blocked: 0,
            machine_missed: None,
            sends_full_size: false,
            full_size: Streak::default(),
            failed_trials: 0,
        }
    }

    pub fn follow(&mut self, route: &PodRoute, mtu: u32) {
        if route.carrier != self.route.carrier {
            if route.carrier == Carrier::Link && self.is_lost {
                self.failed_trials = MAX_DOUBLINGS.min(self.failed_trials + 1);
            }
            (self.carrier, self.direct, self.blocked) = Default::default();
        }
        self.route = route.clone();
        self.mtu = u16::try_from(mtu).unwrap_or(u16::MAX);
    }

    pub fn probes(&mut self, round: u32, endpoints: &Endpoints, has_no_policies: bool) -> Vec<Probe> {
        let node = gateway(self.range);
        let machine = self.route.node_address;
        let pods = endpoints.within(self.range).filter(|pod| *pod.ip() > node);
        let witness = self.witness.and_then(|pod| endpoints.within(pod.into()).next());
        let witness = witness.or_else(|| pods.clone().next());
        self.expects_pod = has_no_policies && witness.is_some();
        let is_in_doubt = self.is_lost || self.delivery.answered == 0;
        self.sends_full_size =
            is_in_doubt || self.full_size.missed > 0 || round.is_multiple_of(FULL_SIZE_INTERVAL);

        let echo = |kind, to| Probe::Echo {
            kind,
            to,
            via: to,
            size: 0,
        };
        let mut probes = vec![echo(Echo::Routed, node)];
        if self.sends_full_size {
            probes.push(Probe::Echo {
                kind: Echo::FullSize,
                to: node,
                via: node,
                size: self.mtu,
            });
        }
        if self.has_choice() && self.route.carrier == Carrier::Overlay {
            probes.push(Probe::Echo {
                kind: Echo::Direct,
                to: node,
                via: machine,
                size: 0,
            });
        }
        let has_missed = self.is_lost || self.delivery.missed > 0;
        if has_missed || (self.sends_full_size && self.machine_missed.is_none()) {
            probes.extend([
                echo(Echo::Machine, machine),
                Probe::Agent(SocketAddrV4::new(machine, AGENT_PORT)),
            ]);
        }
        if !has_missed {
            probes.extend(
                witness
                    .filter(|_| self.expects_pod)
                    .map(|pod| echo(Echo::Routed, *pod.ip())),
            );
            return probes;
        }
        // The endpoints take turns, because some may be gone already.
        let count = pods.clone().count();
        let turn = (round as usize).wrapping_mul(WITNESSES) % count.max(1);
        for pod in pods.cycle().skip(turn).take(WITNESSES.min(count)).chain(witness) {
            probes.extend([echo(Echo::Routed, *pod.ip()), Probe::Syn(pod)]);
        }
        // A kernel sends only about one ICMP error a second, which may be needed for an absent pod.
        if self.echoes & 1 == 0 {
            probes.extend([
                echo(
                    Echo::Expiring,
                    Ipv4Addr::from_bits(self.range.network().to_bits() | 2),
                ),
                Probe::Syn(SocketAddrV4::new(node, AGENT_PORT)),
            ]);
        }
        probes
    }

    fn hear(&self, answers: &[Answer]) -> Heard {
        let node = gateway(self.range);
        let machine = self.route.node_address;
        let is_of_peer = |to: Ipv4Addr, from: Ipv4Addr| {
            self.range.contains(&to) && (from == machine || self.range.contains(&from))
        };
        let mut heard = Heard::default();
        for answer in answers {
            match *answer {
                Answer::Echo(_, to) | Answer::Accepted(to) if to == machine => heard.machine = true,
                Answer::Refused(to) if to == machine => (heard.machine, heard.closed_port) = (true, true),
                Answer::Echo(Echo::FullSize, to) => heard.full_size |= to == node,
                Answer::Echo(Echo::Direct, to) => heard.direct |= to == node,
                Answer::Echo(_, to) if to == node => (heard.node, heard.small) = (true, true),
                Answer::Echo(_, to) | Answer::Accepted(to) | Answer::Refused(to) => {
                    if self.range.contains(&to) {
                        heard.node = true;
                        heard.pod = heard.pod.or((to > node).then_some(to));
                    }
                }
                Answer::Absent { to, from } => heard.absent_pod |= is_of_peer(to, from),
                Answer::Error { to, from } => heard.node |= is_of_peer(to, from),
            }
        }
        heard
    }

    pub fn record(&mut self, answers: &[Answer]) {
        let heard = self.hear(answers);
        self.witness = heard.pod.or(self.witness);
        self.delivery
            .record(heard.pod.is_some() || (heard.node && !self.expects_pod));
        self.network
            .record(self.delivery.answered > 0 || heard.absent_pod);
        self.has_delivered |= self.network.answered > 0;
        self.echoes = (self.echoes << 1) | u64::from(heard.small);
        let gaps = (self.echoes >> 1) & !self.echoes;
        self.is_lossy = (self.is_lossy || gaps.count_ones() >= MANY_GAPS) && gaps.trailing_zeros() < 32;
        self.is_lost = self.delivery.missed >= LOST || (self.is_lost && self.delivery.answered < BACK);
        self.carrier.record(heard.node);
        self.direct
            .record(heard.direct || (heard.node && self.route.carrier == Carrier::Link));
        // A machine that boots has no routes until its agent runs.
        self.blocked = if heard.node || heard.closed_port {
            0
        } else {
            self.blocked.saturating_add(heard.machine.into())
        };
        self.machine_missed = if heard.machine {
            Some(0)
        } else {
            self.machine_missed
                .map(|missed| if heard.node { 0 } else { missed.saturating_add(1) })
        };
        if heard.full_size || (self.sends_full_size && heard.small) {
            self.full_size.record(heard.full_size);
        } else if self.sends_full_size {
            // Small packets are lost too, so the size isn't the cause.
            self.full_size.missed = self.full_size.missed.min(2 * LASTING).saturating_sub(1);
        }
        if heard.node {
            self.failed_trials = 0;
        }
    }

    /// Without the silence of pods that had to answer, only a machine that has fallen silent is avoided.
    pub fn avoided(&self) -> Vec<IpNet> {
        let is_down = self.machine_missed.is_some_and(|missed| missed >= LOST);
        if !self.is_lost || !(self.expects_pod || is_down) {
            return Vec::new();
        }
        let machine = is_down.then(|| IpNet::V4(self.route.node_address.into()));
        [
            Some(IpNet::V4(self.range)),
            self.route.range_v6.map(IpNet::V6),
            machine,
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    pub fn is_silent(&self) -> bool {
        self.network.missed >= LASTING
    }

    pub fn is_narrow(&self) -> bool {
        self.full_size.missed >= LASTING
    }

    pub fn is_judged(&self) -> bool {
        self.is_silent() || self.is_narrow() || (self.has_delivered && self.full_size.missed == 0)
    }

    /// Whether both a direct route and the overlay are possible.
    pub fn has_choice(&self) -> bool {
        self.route.is_on_link && self.route.carrier != Carrier::WireGuard
    }

    pub fn works_directly(&self) -> bool {
        self.direct.missed < LOST
    }

    pub fn works_only_in_overlay(&self) -> bool {
        self.carrier.answered >= BLOCKED && self.direct.missed >= BLOCKED
    }

    /// `is_filtered` says that the direct route to some peer is known to fail. The overlay is then also tried
    /// for a machine that has never answered, since a firewall may pass nothing else.
    pub fn wants_overlay(&self, is_published: bool, is_filtered: bool) -> bool {
        let is_hidden = is_filtered && self.machine_missed.is_none();
        match self.route.carrier {
            Carrier::Link if is_hidden => self.carrier.missed >= BLOCKED << self.failed_trials,
            Carrier::Link => self.blocked >= BLOCKED << self.failed_trials,
            _ if is_published => self.blocked < OVERLAY_TRIAL && self.direct.answered < PROVEN,
            _ => self.works_only_in_overlay(),
        }
    }
}
