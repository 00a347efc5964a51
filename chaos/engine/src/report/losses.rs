//! Which attempts of a probe or check may fail during a fault. `--min-success` replaces these two promises.

use super::application::evidence;
use super::promises::{Promise, Violation};
use super::{Rules, Timings};
use crate::fault::{Effect, Fault};
use crate::journal::{Incident, Record};
use crate::layout::Layout;
use crate::roster::Phase;
use crate::series::{Sample, Series};
use crate::time::{Period, clock, shown};
use std::time::Duration;

/// An attempt that fails this soon after a pod's deletion, or as long before it is seen, has met a hasty shutdown.
const HASTE: Duration = Duration::from_secs(2);
const HASTY: &str = "The first failed as a pod was deleted. A pod gets requests until all nodes know that, so it must \
                     keep serving, as with a `preStop` sleep, and then finish its requests.";
/// The time from the end of a node's grace period until its pods have left their Services.
const NODE_REACTION: Duration = Duration::from_secs(10);
/// The pods of a silent node stay ready for this long, unless its peers find it dead.
const SILENT_NODE_PATIENCE: Duration = Duration::from_secs(55);
/// Fewer late failures may have another cause, such as a replacement that takes over.
const MIN_LATE_FAILURES: usize = 3;
pub(super) const ENDS_AFTER_DETECTION: &str = "stops failing once a fault is detected";

/// No attempt may fail from an orderly fault until the recovery.
pub(super) fn none_in_orderly_faults(rules: &Rules, record: &Record, series: &Series) -> Option<Promise> {
    let together = record
        .incidents
        .chunk_by(|this, next| this.settled == next.settled);
    let orderly: Vec<_> = together
        .filter(|faults| faults.iter().all(Incident::is_orderly))
        .collect();
    let outages = series.outages(record.end);
    let violation = |faults: &&[Incident]| {
        let period = Period {
            from: faults[0].at,
            to: faults[0].settled.unwrap_or(record.end),
        };
        let allowed = outages
            .iter()
            .filter(|outage| rules.expects_outage && outage.within(period).is_some())
            .max_by_key(|outage| outage.length());
        let is_lost = |sample: &&Sample| {
            let from = sample.period.from;
            sample.period.to >= period.from
                && from <= period.to
                && !allowed.is_some_and(|outage| (outage.from..=outage.to).contains(&from))
        };
        let lost: Vec<_> = series.failed().filter(is_lost).collect();
        let Period { from: first, to } = lost.first()?.period;
        let what = format!("{} attempts failed, from {}", lost.len(), clock(first));
        let from = first.min(period.from);
        let mut evidence = evidence(record, series, Period { from, ..period });
        evidence.extend(advice(record, period.from, to));
        Some(Violation {
            evidence,
            ..Violation::new(&what, "during", &(*faults).iter().collect::<Vec<_>>())
        })
    };
    let violations: Vec<_> = orderly.iter().filter_map(violation).collect();
    let name = format!("{} loses nothing in an orderly fault", series.name);
    let detail = format!(
        "{} of {} such faults lost attempts{}",
        violations.len(),
        orderly.len(),
        if rules.expects_outage {
            " beside their one allowed outage"
        } else {
            ""
        }
    );
    (!orderly.is_empty()).then(|| Promise::checked(&name, detail, violations))
}

/// Names the likely cause of a failure at `time`, in an orderly fault that has begun at `begun`.
fn advice(record: &Record, begun: Duration, time: Duration) -> Option<String> {
    let lives = || record.roster.lives().filter(|life| !life.pod.is_of_system());
    let deletions = lives().filter_map(|life| Some((&life.pod.workload, life.deleted_at()?)));
    let deletions: Vec<_> = deletions
        .filter(|(_, at)| (begun..=time + HASTE).contains(at))
        .collect();
    let is_empty = |(workload, at): &&(&String, Duration)| {
        let mut pods = lives().filter(|life| life.pod.workload == **workload);
        !pods.any(|life| {
            life.state(time.max(*at))
                .is_some_and(|state| state.phase == Phase::Ready)
        })
    };
    if let Some((workload, _)) = deletions.iter().find(is_empty) {
        return Some(format!(
            "{workload} had no ready pod left. It needs replicas, and a PodDisruptionBudget and an update strategy that keep one."
        ));
    }
    let is_hasty = deletions.iter().any(|(_, at)| at.abs_diff(time) <= HASTE);
    is_hasty.then(|| HASTY.to_owned())
}

/// While a fault lasts, attempts may fail only until it can have been detected.
pub(super) fn end_after_detection(
    rules: &Rules,
    timings: Timings,
    layout: &Layout,
    record: &Record,
    series: &Series,
) -> Option<Promise> {
    let limits = record.incidents.iter().map(|incident| {
        let limit = detection_time(incident, timings, layout, record);
        (incident, limit.map(|limit| limit + rules.max_outage))
    });
    let limits: Vec<_> = limits.into_iter().collect();
    let mut judged = 0;
    let mut violations = Vec::new();
    for (incident, limit) in &limits {
        let Some(limit) = *limit else { continue };
        let until = incident.until.unwrap_or(record.end);
        // Another fault may be the cause, or may have held up the detection.
        let overlapping = limits.iter().filter(|(other, _)| {
            other.number != incident.number
                && other.at < until
                && other.until.is_none_or(|end| end > incident.at)
        });
        let alone_from = overlapping
            .map(|(other, _)| other.until.unwrap_or(record.end))
            .max();
        let period = Period {
            from: alone_from.unwrap_or(incident.at) + limit,
            to: until,
        };
        judged += usize::from(period.from < period.to);
        let is_late = |sample: &&Sample| {
            // A load balancer would skip a node that is down or cut off.
            let is_skipped = sample
                .entrance
                .is_some_and(|node| incident.machines.contains(&node));
            (period.from..period.to).contains(&sample.period.from) && !is_skipped
        };
        let late = series.failed().filter(is_late).count();
        if late >= MIN_LATE_FAILURES {
            let attempts = series.samples.iter().filter(is_late).count();
            let what = format!(
                "{late} of {attempts} attempts still failed after {}",
                shown(limit)
            );
            violations.push(Violation {
                evidence: evidence(record, series, period),
                ..Violation::new(&what, "during", &[incident])
            });
        }
    }
    let name = format!("{} {ENDS_AFTER_DETECTION}", series.name);
    let detail = format!(
        "it went on failing in {} of the {judged} faults that lasted long enough",
        violations.len()
    );
    (judged > 0).then(|| Promise::checked(&name, detail, violations))
}

/// Returns how long the victims of a fault may go on getting requests, or `None` if nothing has to detect it.
fn detection_time(
    incident: &Incident,
    timings: Timings,
    layout: &Layout,
    record: &Record,
) -> Option<Duration> {
    if incident.is_orderly() || incident.fault.is_mild() || matches!(incident.fault, Fault::Dns | Fault::Run)
    {
        return None;
    }
    let victims = incident.victims.concat();
    let running = record.roster.running(incident.at);
    let hit = running.iter().filter(|(pod, state)| {
        !pod.is_of_system() && victims.contains(&state.node) || victims.contains(&pod.full_name())
    });
    let pod_detection = hit.map(|(pod, _)| pod.detection).max().unwrap_or_default();
    if incident
        .effects
        .iter()
        .all(|effect| matches!(effect, Effect::Pod(..)))
    {
        return Some(pod_detection);
    }
    // Without a control plane, no pod leaves its Service.
    let is_lost = |machines: Vec<usize>, needed: usize| {
        machines
            .iter()
            .filter(|machine| !incident.machines.contains(machine))
            .count()
            < needed
    };
    if is_lost(layout.apis(), 1) || is_lost(layout.stores(), layout.stores().len() / 2 + 1) {
        return None;
    }
    // A server's loss may also take an election, and the last nodes have no peers that report them.
    let has_witness = !is_lost(layout.nodes(), incident.machines.len())
        && incident
            .machines
            .iter()
            .all(|machine| layout.machines[*machine].node);
    let node_detection = match incident.fault {
        Fault::Kill | Fault::PowerCut | Fault::Cut if has_witness => timings.detection,
        _ => timings.detection.max(SILENT_NODE_PATIENCE),
    };
    Some(pod_detection.max(node_detection + NODE_REACTION))
}
