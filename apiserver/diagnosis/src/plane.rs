//! The rules for the control plane, whose parts aren't objects.

use crate::finding::Finding;
use crate::kind::LEASE;
use crate::report::{Reference, Severity};
use crate::words::{Meaning, list, meaning, span};

pub const SCHEDULER: &str = "scheduler";
pub const CONTROLLERS: &str = "controller-manager";
/// The name of the rule [`authenticators`].
pub const AUTHENTICATOR: &str = "authenticator";
/// A certificate is a problem this many seconds before it expires. Ours are renewed much earlier.
const EXPIRY_THRESHOLD: i64 = 14 * 86_400;
const START_THE_ONLY_MEMBER: &str = "Start the store's member, or repair the network. For a local cluster, run \
    `trireme start -p NAME`; on a server, `sudo systemctl start trireme-server`.";
/// A server that is cut off can't tell dead members from a working majority.
const START_OR_RESET: &str = "Start the missing members or repair the network; the cluster then recovers by itself. \
    Members that can't be reached from here may be working without this machine. Run `trireme status` on them first: \
    `reset-quorum` here would shut them out and discard their later writes. Only if they are lost for good and stay \
    switched off, run this on the remaining server that `trireme status` names. It loses the writes that only the \
    others had.";
const MAKE_ROOM: &str = "Free space or inodes on the disks of the named members; `df -h` and `df -i` show what is short. \
    If the store's own data fills a disk or its quota, enlarge that or delete objects.";

#[rustfmt::skip]
const MEMBER_ERRORS: &[Meaning] = &[
    ("no space or no inodes", " A member's disk is full.", "Free space or inodes on that disk, or enlarge it; `df -h` and `df -i` show what is short. The member then catches up by itself."),
    ("the disk of", " A member's disk is stalled.", "Check that disk with `dmesg` and `iostat`. Repair it, or replace the member."),
    ("mtu", " The network loses large packets.", "Give all links between the servers the same MTU."),
];

/// The result of trying a write and a read through each member of the store.
#[derive(Debug, Clone, Default)]
pub struct Store {
    /// Whether a write was committed, if that is known.
    pub commits: Option<bool>,
    pub voters: usize,
    /// How many more members may fail.
    pub spare: usize,
    /// A line for each member that doesn't work.
    pub errors: Vec<String>,
    pub alarms: Vec<String>,
    /// The names of the members that have no room for more data.
    pub full: Vec<String>,
}

pub fn store(store: &Store) -> Option<Finding> {
    let full = (!store.full.is_empty()).then_some((" A member's disk or quota is full.", MAKE_ROOM));
    let known = meaning(MEMBER_ERRORS, &store.errors.join("\n")).or(full);
    let why = known.map_or("", |(why, _)| why);
    let finding = if !store.alarms.is_empty() && (store.commits != Some(false) || store.errors.is_empty()) {
        let cause = format!("The store has raised the alarm {}.", list(&store.alarms));
        Finding::failing(
            "store",
            &cause,
            "For NOSPACE, free disk space or delete objects. For CORRUPT, replace the member. Then run \
             `etcdctl alarm disarm`.",
        )
    } else if store.commits == Some(false) {
        let cause = format!(
            "No quorum of the store can be reached from here; it needs {} of {} members.{why} Nothing can be written from here; pods keep running.",
            store.voters / 2 + 1,
            store.voters
        );
        match known {
            Some((_, remedy)) => Finding::failing("quorum", &cause, remedy),
            None if store.voters == 1 => Finding::failing("quorum", &cause, START_THE_ONLY_MEMBER),
            None => Finding::failing("quorum", &cause, START_OR_RESET)
                .command("sudo systemctl stop trireme-server")
                .command("sudo trireme server reset-quorum"),
        }
    } else if store.commits.is_none() {
        let mut finding = Finding::failing(
            "store",
            "It is unknown whether the store has a quorum.",
            "Run `trireme status` on a server.",
        );
        finding.problem.severity = Severity::Unknown;
        finding
    } else if !store.errors.is_empty() {
        let risk = if store.spare == 0 {
            ", but one more failure stops it"
        } else {
            ""
        };
        let cause = format!("The store works without some of its members{risk}.{why}");
        let replace = "Start the missing members. If one is gone for good, run `trireme remove --server NAME`, \
                       and then join a new machine.";
        Finding::failing("store", &cause, known.map_or(replace, |(_, remedy)| remedy))
    } else if full.is_some() {
        let cause =
            "The disk or the quota of a store member is full, so the store refuses writes that add data.";
        Finding::failing("store", cause, MAKE_ROOM)
    } else {
        return None;
    };
    let full = store
        .full
        .iter()
        .map(|name| format!("{name}: has room for less than 1 MiB"));
    Some(
        finding
            .all_evidence(&store.errors)
            .all_evidence(full)
            .for_cluster(),
    )
}

/// The suspect of findings that a component's leader would have prevented.
pub(crate) fn lease_of(component: &str) -> Reference {
    LEASE.named("kube-system", &format!("kube-{component}"))
}

pub fn no_leader(component: &str, evidence: &str) -> Finding {
    let cause = match component {
        SCHEDULER => "No scheduler works, so new pods get no node.",
        _ => "The controllers don't work, so workloads, Services and nodes aren't looked after.",
    };
    let remedy = "Check that a server runs this component, and read its log.";
    let mut finding = Finding::failing("leader", cause, remedy)
        .evidence(evidence)
        .for_cluster();
    finding.problem.about = Some(lease_of(component));
    finding
}

pub fn absent_api_server(machine: &str, address: &str) -> Finding {
    let cause = format!("The API server of {machine} doesn't serve.");
    Finding::warning(
        "apiserver",
        &cause,
        "Start that server. If it is gone for good, run `trireme remove --server NAME`.",
    )
    .evidence(&format!(
        "{address} isn't among the endpoints of the Service kubernetes"
    ))
    .part(machine)
    .for_cluster()
}

/// Judges one of the server's own certificates by the seconds that it has left.
pub fn certificate(name: &str, server: &str, left: i64) -> Option<Finding> {
    let cause = match left {
        ..0 => format!(
            "The certificate {name} expired {} ago.",
            span(left.saturating_neg())
        ),
        0..EXPIRY_THRESHOLD => format!("The certificate {name} expires in {}.", span(left)),
        _ => return None,
    };
    let remedy = "Renew it. The server's log says why that hasn't happened by itself.";
    let finding = Finding::failing("certificate", &cause, remedy).warning_if(left >= 0);
    Some(
        finding
            .evidence(&format!("It is on the server {server}"))
            .part(name)
            .for_cluster(),
    )
}

/// Reports the OIDC issuers and the token webhook that fail. It is a warning, because workloads don't need them.
pub fn authenticators(failures: &[String]) -> Option<Finding> {
    let cause = "An external authenticator doesn't work, so its users may be locked out.";
    let remedy = "Start it, or correct its address and CA in the servers' settings.";
    (!failures.is_empty()).then(|| {
        Finding::warning(AUTHENTICATOR, cause, remedy)
            .all_evidence(failures)
            .for_cluster()
    })
}

/// Reports a stored value that can't be decoded.
pub fn unreadable(resource: &str, evidence: &str) -> Finding {
    let cause = format!("A stored object is unreadable, so lists of {resource} fail.");
    let remedy =
        "Give the servers the key that encrypted it, or delete the object; see docs/troubleshooting.md.";
    Finding::failing("unreadable", &cause, remedy)
        .evidence(evidence)
        .part(resource)
        .for_cluster()
}
