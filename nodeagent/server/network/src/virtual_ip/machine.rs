//! Assigns and announces the virtual IP on a real network interface.

use super::{Address, Neighbours, Proxy, arp};
use crate::nftables::Nft;
use crate::service_proxy::PROXY_HEALTH_PORT;
use anyhow::{Context as _, bail, ensure};
use ipnet::IpNet;
use netlink::{Change, Verb, call};
use pnet_datalink::{
    Channel, ChannelType, Config, DataLinkReceiver, DataLinkSender, MacAddr, NetworkInterface,
};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::IntoRawFd as _;
use std::time::Duration;
use support::Env;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// The kernel removes the address after this time without a renewal.
const LIFETIME_SECONDS: u32 = 3;
/// How long a change of the address may take. By then, the address has expired anyway.
const TIMEOUT: Duration = Duration::from_secs(10);
const PROBES: usize = 3;
/// How long a probe waits for a reply.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// Each probe is sent so many times, because a link may lose some.
const COPIES: usize = 3;
/// A server that stands in probes at least three times in this period.
pub(super) const STAND_IN_PERIOD: Duration = Duration::from_secs(3);
const PROXY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub struct Machine {
    pub address: Ipv4Addr,
}

impl Address for Machine {
    fn ip(&self) -> Ipv4Addr {
        self.address
    }

    async fn probe(&self) -> io::Result<Neighbours> {
        let machine = *self;
        let heard = tokio::time::timeout(TIMEOUT, spawn_blocking(move || machine.ask())).await???;
        Ok(match heard {
            Some((_, address)) if address == self.address => Neighbours::Owner,
            Some(_) => Neighbours::Others,
            None => Neighbours::Silence,
        })
    }

    async fn proxy(&self, env: &Env) -> Proxy {
        let is_live = async {
            let mut stream = env.net.connect(&format!("127.0.0.1:{PROXY_HEALTH_PORT}")).await?;
            stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n").await?;
            let mut status = [0; "HTTP/1.1 200".len()];
            stream.read_exact(&mut status).await?;
            io::Result::Ok(status.ends_with(b"200"))
        };
        if matches!(tokio::time::timeout(PROXY_TIMEOUT, is_live).await, Ok(Ok(true))) {
            return Proxy::Working;
        }
        match Nft::default().has_table(nodeagent_core::PROXY_TABLE).await {
            Ok(false) => Proxy::Absent,
            Ok(true) | Err(_) => Proxy::Stale,
        }
    }

    fn check_link(&self) -> io::Result<()> {
        self.link().map(drop)
    }

    async fn hold(&self) -> io::Result<()> {
        let machine = *self;
        let address = netlink::Address {
            lifetime: Some(LIFETIME_SECONDS),
            ..netlink::Address::from(self.net())
        };
        call(TIMEOUT, move |kernel| {
            kernel.apply(&[Change::Address(Verb::Replace, machine.link()?.0.name, address)])
        })
        .await
    }

    async fn announce(&self) -> io::Result<()> {
        let machine = *self;
        let announced = spawn_blocking(move || {
            let (link, mac) = machine.link()?;
            send(open(&link)?.0.as_mut(), &arp::announcement(mac, machine.address))
        });
        tokio::time::timeout(TIMEOUT, announced).await??
    }

    async fn release(&self) {
        let net = self.net();
        let removed = call(TIMEOUT, move |kernel| {
            let links = kernel.links()?.into_iter();
            let holders = links.filter(|link| link.subnets().any(|subnet| subnet == net));
            let removals = holders.map(|link| Change::Address(Verb::Delete, link.name, net.into()));
            kernel.apply(&removals.into_iter().collect::<Vec<_>>())
        });
        if let Err(error) = removed.await {
            tracing::warn!(%error, "failed to remove the virtual IP");
        }
    }
}

impl Machine {
    /// The /32 prefix keeps the kernel from choosing the virtual IP as the source address for
    /// outgoing connections.
    fn net(self) -> IpNet {
        IpAddr::V4(self.address).into()
    }

    /// Sends a probe. Returns the machine that has the address, or else any other that was heard.
    fn ask(self) -> io::Result<Option<(arp::Mac, Ipv4Addr)>> {
        let (link, mac) = self.link()?;
        // Linux responds on each of its devices in the same network.
        let own: Vec<_> = pnet_datalink::interfaces()
            .into_iter()
            .filter_map(|link| link.mac)
            .collect();
        let (mut sender, mut receiver) = open(&link)?;
        (0..COPIES).try_for_each(|_| send(sender.as_mut(), &arp::probe(mac, self.address)))?;
        let sent_at = Instant::now();
        let mut heard = None;
        while sent_at.elapsed() < PROBE_TIMEOUT && heard.is_none_or(|(_, address)| address != self.address) {
            let from = receiver.next().ok().and_then(arp::sender);
            heard = from
                .filter(|(mac, _)| !own.contains(&MacAddr::from(*mac)))
                .or(heard);
        }
        Ok(heard)
    }

    /// Whether `owner` has the address without a Lease. Only such a server keeps probing for its own address.
    fn is_stand_in(self, owner: arp::Mac) -> io::Result<bool> {
        let (_sender, mut receiver) = open(&self.link()?.0)?;
        let began = Instant::now();
        let next = || (began.elapsed() < STAND_IN_PERIOD).then(|| receiver.next().ok().map(<[u8]>::to_vec));
        Ok(arp::count_probes(std::iter::from_fn(next).flatten(), owner, self.address) > COPIES)
    }

    /// Finds the interface whose subnet contains the address.
    fn link(self) -> io::Result<(NetworkInterface, arp::Mac)> {
        let address = IpAddr::V4(self.address);
        let has_it = |subnet: (IpAddr, u8)| {
            IpNet::new(subnet.0, subnet.1).is_ok_and(|net| net.prefix_len() < 32 && net.contains(&address))
        };
        let links = pnet_datalink::interfaces().into_iter();
        let mut links =
            links.filter(|link| link.is_broadcast() && link.is_lower_up() && subnets(link).any(has_it));
        let found = links.find_map(|link| link.mac.map(|mac| (link, mac.octets())));
        let (link, mac) = found.ok_or_else(|| {
            io::Error::other(format!(
                "no Ethernet link of this machine is up in the subnet of {address}"
            ))
        })?;
        // Reject the machine's own address. Releasing the virtual IP would otherwise remove that address.
        if subnets(&link).any(|(own, length)| own == address && length < 32) {
            return Err(io::Error::other(format!(
                "{address} is this machine's own address"
            )));
        }
        Ok((link, mac))
    }
}

/// Checks that `address` is unused and in one of this machine's subnets.
pub fn check(address: Ipv4Addr) -> anyhow::Result<()> {
    check_unless(Machine { address }, |_| Ok(false))
}

/// Like [`check`], for a cluster that takes the place of another. A former server without a quorum may have the
/// address, because it gives way to the next holder of a Lease.
pub fn check_for_take_over(address: Ipv4Addr) -> anyhow::Result<()> {
    let machine = Machine { address };
    check_unless(machine, |owner| machine.is_stand_in(owner))
}

fn check_unless(machine: Machine, gives_way: impl Fn(arp::Mac) -> io::Result<bool>) -> anyhow::Result<()> {
    let address = machine.address;
    let check = || {
        let (link, _) = machine.link()?;
        let nets = subnets(&link).filter_map(|(own, length)| IpNet::new(own, length).ok());
        let mut edges = nets.flat_map(|net| [net.network(), net.broadcast()]);
        ensure!(
            !edges.any(|edge| edge == address),
            "a subnet's network or broadcast address isn't the address of a host"
        );
        for _ in 0..PROBES {
            if let Some((owner, _)) = machine.ask()?.filter(|(_, heard)| *heard == address) {
                if gives_way(owner)? {
                    break;
                }
                bail!(
                    "the machine with the MAC address {} already has it: choose an unused IP address",
                    MacAddr::from(owner)
                );
            }
        }
        Ok(())
    };
    check().with_context(|| format!("--virtual-ip {address} can't be used"))
}

/// Returns an interface's addresses with their prefix lengths.
fn subnets(link: &NetworkInterface) -> impl Iterator<Item = (IpAddr, u8)> {
    link.ips.iter().map(|subnet| (subnet.ip(), subnet.prefix()))
}

fn open(link: &NetworkInterface) -> io::Result<(Box<dyn DataLinkSender>, Box<dyn DataLinkReceiver>)> {
    // Pass the library a close-on-exec socket, because child processes would inherit one that it
    // opens itself.
    let socket = net::socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    let config = Config {
        socket_fd: Some(socket.into_raw_fd()),
        // With a raw socket, this only filters. Other traffic would crowd out the replies.
        channel_type: ChannelType::Layer3(arp::ETHER_TYPE),
        promiscuous: false,
        read_timeout: Some(PROBE_TIMEOUT / 4),
        write_timeout: Some(PROBE_TIMEOUT),
        ..Config::default()
    };
    match pnet_datalink::channel(link, config)? {
        Channel::Ethernet(sender, receiver) => Ok((sender, receiver)),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

fn send(sender: &mut dyn DataLinkSender, frame: &[u8]) -> io::Result<()> {
    sender
        .send_to(frame, None)
        .unwrap_or_else(|| Err(io::ErrorKind::WriteZero.into()))
}
