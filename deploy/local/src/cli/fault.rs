//! The subcommands of `trireme fault`: one for each [`chaos_engine::Kind`] that outlasts a command, and `heal`.

use crate::cli::Selected;
use chaos_engine::{Target, parse_shift};
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Kill all processes of machines or pods at once.
    ///
    /// Unlike in a power failure, data that wasn't synced survives. So do the network interfaces of a node's
    /// pods: after `heal`, their old addresses refuse connections. If the cluster had no quorum to remove
    /// those endpoints, requests fail for a few seconds.
    Kill(Victims),
    /// Kill the whole control plane at once
    KillAll(Selected),
    /// Stop the components of machines gracefully until `heal`; their pods keep running. Or delete pods
    Restart(Victims),
    /// Restart the machines of the control plane, one after the other.
    ///
    /// This is refused while a machine is down, hangs or is cut off, or while one of the control plane has a
    /// cut link or can't write to its disk.
    Roll(Selected),
    /// Make all processes of machines or pods hang.
    ///
    /// A node's pod network answers nothing either, as in a frozen virtual machine.
    Pause(Victims),
    /// Disconnect a machine from all others, or two machines from each other
    Cut(Links),
    /// Separate a group of machines from the others; clients still reach all
    Partition(Machines),
    /// Drop what a group of machines sends to the others
    OneWay(Machines),
    /// Disconnect machines from all other store members but one
    Bridge(Machines),
    /// Add latency to a machine, or between two machines
    Delay(Delay),
    /// Cause packet loss on a machine, or between two machines
    Loss(Loss),
    /// Slow down the disk of a store member; needs `up --store-disk`
    SlowDisk(SlowDisk),
    /// Fill the disks of a machine; needs `up --store-disk` or `--volume-disk`
    FullDisk(Machines),
    /// Block writes to the disks of a machine; needs `up --store-disk` or `--volume-disk`
    HungDisk(Machines),
    /// Kill a machine, and discard what it hasn't synced; needs `up --store-disk` or `--volume-disk`
    PowerCut(Machines),
    /// Shift the wall clock of the components of machines
    Clock(Clock),
    /// Leave the DNS queries of running pods unanswered
    Dns(Dns),
    /// Cordon nodes until `heal`, and evict their pods as their disruption budgets allow
    Drain(Machines),
    /// End the faults of the given machines, or all faults, and start what was killed
    Heal(Healed),
}

#[derive(Debug, Args)]
pub struct Machines {
    #[command(flatten)]
    pub selected: Selected,
    /// Names as in `trireme status`; the cluster name prefix is optional
    #[arg(value_name = "MACHINE", required = true)]
    pub machines: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Victims {
    #[command(flatten)]
    pub selected: Selected,
    /// Machines as in `trireme status`, or pods such as `pod:app=db` and `pods:NAMESPACE/SELECTOR`
    #[arg(value_name = "MACHINE|PODS", required = true)]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Links {
    #[command(flatten)]
    pub selected: Selected,
    /// Names as in `trireme status`; the cluster name prefix is optional
    #[arg(value_name = "MACHINE", required = true, num_args = 1..=2)]
    pub machines: Vec<String>,
    /// Affect only what the first machine sends, not what it receives
    #[arg(long)]
    pub one_way: bool,
}

#[derive(Debug, Args)]
pub struct Delay {
    #[command(flatten)]
    pub links: Links,
    /// Bandwidth limit, in the notation of tc(8)
    #[arg(long)]
    pub rate: Option<String>,
    /// Delay of each packet, in each direction
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 100)]
    pub delay_ms: u32,
}

#[derive(Debug, Args)]
pub struct Loss {
    #[command(flatten)]
    pub links: Links,
    /// Percentage of the packets that are dropped, in each direction
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..100))]
    pub percent: u8,
}

#[derive(Debug, Args)]
pub struct SlowDisk {
    #[command(flatten)]
    pub machines: Machines,
    /// Write operations per second
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(2..=1_000_000))]
    pub iops: u32,
}

#[derive(Debug, Args)]
pub struct Healed {
    #[command(flatten)]
    pub selected: Selected,
    /// Machines to heal [default: all]
    #[arg(value_name = "MACHINE")]
    pub machines: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Clock {
    #[command(flatten)]
    pub machines: Machines,
    /// How far the clock is ahead, or with `-` behind
    #[arg(long, value_name = "DURATION", default_value = "10m", allow_hyphen_values = true, value_parser = parse_shift)]
    pub shift: i32,
}

#[derive(Debug, Args)]
pub struct Dns {
    #[command(flatten)]
    pub selected: Selected,
    /// The pods, such as `pods:app=web` or `pod:NAMESPACE/SELECTOR`
    #[arg(value_name = "TARGET")]
    pub pods: Target,
}

impl Command {
    pub fn selected(&self) -> &Selected {
        match self {
            Self::Kill(victims) | Self::Restart(victims) | Self::Pause(victims) => &victims.selected,
            Self::Drain(machines)
            | Self::Partition(machines)
            | Self::OneWay(machines)
            | Self::Bridge(machines)
            | Self::FullDisk(machines)
            | Self::HungDisk(machines)
            | Self::PowerCut(machines)
            | Self::SlowDisk(SlowDisk { machines, .. })
            | Self::Clock(Clock { machines, .. }) => &machines.selected,
            Self::Cut(links) | Self::Delay(Delay { links, .. }) | Self::Loss(Loss { links, .. }) => {
                &links.selected
            }
            Self::KillAll(selected)
            | Self::Roll(selected)
            | Self::Dns(Dns { selected, .. })
            | Self::Heal(Healed { selected, .. }) => selected,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Command;
    use chaos_engine::Kind;
    use clap::Subcommand as _;
    use std::collections::BTreeSet;

    fn program() -> clap::Command {
        Command::augment_subcommands(clap::Command::new("fault"))
    }

    #[test]
    fn the_subcommands_have_the_names_of_the_engines_faults() {
        let mut offered = BTreeSet::from([Kind::Wipe, Kind::Rollout, Kind::Cpu, Kind::Memory, Kind::Run]);
        for command in program()
            .get_subcommands()
            .filter(|command| command.get_name() != "heal")
        {
            let kind: Kind = command.get_name().parse().unwrap();
            assert_eq!(kind.to_string(), command.get_name());
            offered.insert(kind);
        }
        assert_eq!(offered, Kind::ALL.into());
    }
}
