//! Formats an overview as text.

use super::regions::{Left, Region};
use super::{AFTER_REMOVAL, Overview, Part, Section, Shape, StoreMember};
use crate::desired::rollout::{self, Progress};
use apiserver_server::store_health::Quorum;
use trireme_client::status::problem_lines;
use trireme_host::output::printable;

const SILENT_MAJORITY: [&str; 2] = [
    "  The members that can't be reached from here are a majority, and may be working without this machine.",
    "  Run `trireme status` on them first: `reset-quorum` here would shut them out and discard their later writes.",
];

impl Overview {
    /// Formats the overview with one line for each component.
    pub fn lines(&self) -> Vec<String> {
        let section = |section, title: &str, lines: Vec<String>| match self.unknown.get(&section) {
            Some(reason) => vec![format!("{title}: unknown; {reason}")],
            None => lines,
        };
        let leaders = self.leaders.iter().map(ToString::to_string).collect();
        let certificate = (self.certificates.first()).map(|first| {
            format!(
                "certificates: the first one expires {} ({})",
                first.ends, first.name
            )
        });
        let backup = match &self.last_backup {
            Some(record) => format!("last backup: {}, {}", record.time, record.file),
            None => "last backup: none; `trireme backup save FILE` creates one".to_owned(),
        };
        let disabled = &self.diagnosis.disabled;
        let disabled = (!disabled.is_empty()).then(|| format!("disabled parts: {}", disabled.join(", ")));
        let unlisted = (self.unlisted_server.as_ref())
            .map(|address| format!("this server: {address} is NOT PART OF THE CLUSTER. {AFTER_REMOVAL}"));
        [
            unlisted.into_iter().collect::<Vec<_>>(),
            section(Section::Store, "store", self.store_lines()),
            self.topology
                .as_ref()
                .map(topology_line)
                .into_iter()
                .collect::<Vec<_>>(),
            section(Section::Servers, "API servers", self.server_lines()),
            section(Section::Leaders, "scheduler and controllers", leaders),
            section(Section::Nodes, "nodes", self.node_lines()),
            self.regions.iter().flat_map(region_lines).collect(),
            section(
                Section::Settings,
                "settings",
                self.settings
                    .iter()
                    .flat_map(|settings| settings.lines(|machine| self.is_machine_ready(machine)))
                    .collect(),
            ),
            self.identity
                .iter()
                .map(|identity| format!("id: {identity}"))
                .collect::<Vec<_>>(),
            disabled.into_iter().collect::<Vec<_>>(),
            certificate.into_iter().collect::<Vec<_>>(),
            section(Section::LastBackup, "last backup", vec![backup]),
            self.backup_schedule
                .iter()
                .map(|schedule| format!("backups: {schedule}"))
                .collect::<Vec<_>>(),
            problem_lines(&self.diagnosis, self.diagnosed),
        ]
        .iter()
        .flatten()
        .map(|line| printable(line))
        .collect()
    }

    fn is_machine_ready(&self, machine: &Progress) -> bool {
        match machine.part {
            rollout::Part::Server => self.is_well(&machine.address).is_ok(),
            rollout::Part::Node => self
                .nodes
                .iter()
                .any(|node| node.name == machine.name && node.healthy),
        }
    }

    fn store_lines(&self) -> Vec<String> {
        let rest = match self.quorum {
            Quorum::Kept { spare: 0 } => "no other may fail".to_owned(),
            Quorum::Kept { spare } => format!("{spare} more may fail"),
            Quorum::Lost if self.has_silent_majority() => {
                "NO QUORUM here; unknown whether the others have one".to_owned()
            }
            Quorum::Lost => "NO QUORUM: nothing can be written".to_owned(),
            Quorum::Unknown => "whether it has a quorum is unknown".to_owned(),
        };
        let healthy = self.store.iter().filter(|member| member.healthy).count();
        let mut lines = vec![format!(
            "store: {healthy} of {} members are healthy; {rest}",
            self.store.len()
        )];
        lines.extend(self.store.iter().map(member_line));
        lines.extend(self.round_trips.iter().map(|trip| {
            let time = trip
                .ms
                .map_or_else(|| "unknown".to_owned(), |ms| format!("{ms:.1} ms"));
            format!("  round trip between {}: {time}", trip.between.join(" and "))
        }));
        lines.extend(self.alarms.iter().map(|alarm| format!("  ALARM: {alarm}")));
        if self.quorum == Quorum::Lost && self.has_silent_majority() {
            lines.extend(SILENT_MAJORITY.map(str::to_owned));
        }
        lines.extend(
            self.best_survivor
                .as_deref()
                .map(crate::survivors::where_to_reset),
        );
        lines
    }

    fn server_lines(&self) -> Vec<String> {
        let line = |server: &Part| {
            let ready = || {
                format!(
                    "ready, version {}",
                    server.release.as_deref().unwrap_or("unknown")
                )
            };
            let said = server.message.clone().unwrap_or_else(ready);
            let name = server.machine.as_deref().unwrap_or("-");
            format!("  {name:<30} {:<22} {}{said}", server.name, server.place.prefix())
        };
        let head = ready_of("API servers", &self.servers);
        [head].into_iter().chain(self.servers.iter().map(line)).collect()
    }

    /// Formats the node section. Only nodes with a problem are listed by name, because there may
    /// be many nodes.
    fn node_lines(&self) -> Vec<String> {
        let failing = self.nodes.iter().filter_map(|node| {
            let reason = node.message.as_ref()?;
            Some(format!("  {}: {}{reason}", node.name, node.place.prefix()))
        });
        let simulated = self.simulated_nodes.iter().map(|(zone, count)| {
            let word = if zone.is_empty() { "" } else { " in " };
            format!(
                "simulated nodes{word}{zone}: {} of {} ready",
                count.ready, count.total
            )
        });
        [ready_of("nodes", &self.nodes)]
            .into_iter()
            .chain(failing)
            .chain(simulated)
            .collect()
    }
}

fn topology_line(shape: &Shape) -> String {
    let wanted = shape.wanted;
    let moving = if wanted.moving.is_some() { "moving to " } else { "" };
    let line = format!("topology: {moving}{}, with {}", wanted.store, wanted.size);
    match shape.below_size {
        true if shape.present != wanted.size => format!("{line}; BELOW ITS SIZE, with {}", shape.present),
        true => format!("{line}; BELOW ITS SIZE"),
        false => line,
    }
}

fn ready_of(what: &str, parts: &[Part]) -> String {
    let ready = parts.iter().filter(|part| part.healthy).count();
    format!("{what}: {ready} of {} ready", parts.len())
}

fn member_line(member: &StoreMember) -> String {
    let figures = || {
        let role = match (member.leads, member.learner) {
            (true, _) => "leads",
            (_, true) => "learns",
            _ => "follows",
        };
        let size = (member.bytes).map_or_else(
            || "size unknown".to_owned(),
            |bytes| format!("{} MB", bytes >> 20),
        );
        let release = member.release.as_deref().unwrap_or("unknown");
        format!("{role}, {size}, version {release}")
    };
    let said = member.message.clone().unwrap_or_else(figures);
    let name = if member.name.is_empty() { "-" } else { &member.name };
    format!(
        "  {name:<30} {:<22} {}{said}",
        member.endpoint,
        member.place.prefix()
    )
}

fn region_lines(region: &Region) -> [String; 2] {
    let count = |left: Left| match left.at_most {
        Some(most) if most == left.at_least => most.to_string(),
        Some(most) => format!("{} to {most}", left.at_least),
        None => "unknown".to_owned(),
    };
    let verdict = match region.survives_loss {
        Some(true) => "the cluster survives its loss",
        Some(false) => "the cluster DOESN'T survive its loss",
        None => "unknown whether the cluster survives its loss",
    };
    let zones = match region.zones.iter().cloned().collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => none,
        zones => format!(" ({zones})"),
    };
    let left = format!(
        "  left without it: store members {} (needs {}), API servers {}, nodes {}",
        count(region.members_left),
        region.members_left.needed,
        count(region.servers_left),
        count(region.nodes_left),
    );
    [format!("region {}{zones}: {verdict}", region.name), left]
}
