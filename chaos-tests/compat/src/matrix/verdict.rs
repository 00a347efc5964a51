//! Compares Trireme's figures with the reference's, and with its own goals.

use super::cluster::VOLUMES;
use super::faults::{Fault, Kind};
use super::figures::Series;
use results::{Figures, Results};

/// The noise is this share of the reference's figure, and an absolute part.
const NOISE_SHARE: f64 = 0.2;
const NOISE_SECONDS: f64 = 2.0;
/// Standard deviations of the difference between two counts.
const NOISE_DEVIATIONS: f64 = 2.0;
const MAX_LATE_PERCENT: f64 = 1.0;
/// Of the 96 last requests, this many may fail on the reference, whose figures are then lower bounds.
/// kube-proxy leaves the conntrack entries of unanswered connections, and a reused source port fails for two minutes.
const MAX_STRAYS: f64 = 8.0;
/// How long requests to a replicated application may fail after a machine has died.
const FAILOVER_SECONDS: f64 = 3.0;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Passed,
    Worse(String),
    Unknown(&'static str),
}

/// Prints all that hasn't passed, and fails if there is any.
pub fn check(results: &Results, faults: &[&Fault]) -> anyhow::Result<()> {
    let mut problems = Vec::new();
    for fault in faults {
        let [ours, theirs] = [0, 1].map(|side| {
            let round = results
                .rounds
                .iter()
                .find(|round| round.side == side && round.row == fault.row);
            round.map(|round| &round.figures)
        });
        let mut lines = ours
            .map(|ours| missed_goals(fault.kind, ours))
            .unwrap_or_default();
        if let Some((ours, theirs)) = ours.zip(theirs) {
            for series in Series::all() {
                match compare(series, ours, theirs).unwrap_or(Verdict::Unknown("a figure is missing")) {
                    Verdict::Passed => {}
                    Verdict::Worse(how) => lines.push(format!("{series} is worse: {how}")),
                    Verdict::Unknown(why) => lines.push(format!("can't tell for {series}: {why}")),
                }
            }
        } else {
            lines.push("can't tell: a side wasn't measured".to_owned());
        }
        problems.extend(lines.iter().map(|line| format!("{}: {line}", fault.name)));
    }
    anyhow::ensure!(
        problems.is_empty(),
        "the matrix hasn't passed:\n{}",
        problems.join("\n")
    );
    println!("No cell is worse than the reference's, and all goals are met.");
    Ok(())
}

fn compare(series: Series, ours: &Figures, theirs: &Figures) -> Option<Verdict> {
    let both = |name: &str| Some((*ours.get(name)?, *theirs.get(name)?));
    let late = both("late_percent")?;
    let failed = both(&format!("{series}_failed"))?;
    let seconds = both(&format!("{series}_failing_s"))?;
    let at_end = both(&format!("{series}_failed_at_end"))?;
    let exceeds = |(ours, theirs): (f64, f64), noise: f64| ours > theirs * (1.0 + NOISE_SHARE) + noise;
    Some(if late.0.max(late.1) > MAX_LATE_PERCENT {
        Verdict::Unknown("the host was too busy to send the requests on time")
    } else if at_end.1 > MAX_STRAYS && failed.0 > 0.0 {
        Verdict::Unknown("the reference didn't recover")
    } else if at_end.0 > 0.0 {
        Verdict::Worse("it didn't recover".to_owned())
    } else if exceeds(failed, NOISE_DEVIATIONS * (failed.0 + failed.1).sqrt())
        || exceeds(seconds, NOISE_SECONDS)
    {
        Verdict::Worse(format!(
            "{} failed in {} s, against {} in {} s",
            failed.0, seconds.0, failed.1, seconds.1
        ))
    } else {
        Verdict::Passed
    })
}

/// These limits hold whatever the reference does, and have no margin.
fn missed_goals(kind: Kind, ours: &Figures) -> Vec<String> {
    let mut limits = Vec::from(VOLUMES.map(|volume| (format!("{volume}_overlapping_writes"), 0.0)));
    let replicated = Series::all().into_iter().filter(|series| series.is_replicated());
    match kind {
        Kind::Kill | Kind::KillLeader => {
            limits.extend(replicated.map(|series| (format!("{series}_last_failure_s"), FAILOVER_SECONDS)));
        }
        Kind::AgentStops | Kind::Upgrade | Kind::Setting => {
            limits.extend(
                replicated
                    .chain([Series::External])
                    .map(|series| (format!("{series}_failed"), 0.0)),
            );
        }
        Kind::Overload => limits.push(("lost_endpoints".to_owned(), 0.0)),
        _ => {}
    }
    limits
        .iter()
        .filter_map(|(name, limit)| match ours.get(name) {
            Some(value) if value <= limit => None,
            Some(value) => Some(format!("{name} is {value}, and the goal is at most {limit}")),
            None => Some(format!("can't tell: {name} is missing")),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::figures::tests::minute;
    use super::*;

    const SERIES: Series = Series::Name("logger");

    fn outage(seconds: u64) -> Figures {
        let mut figures = minute(SERIES, |second, _| second < seconds);
        figures.extend(VOLUMES.map(|volume| (format!("{volume}_overlapping_writes"), 0.0)));
        figures
    }

    #[test]
    fn only_an_outage_beyond_the_noise_is_worse() {
        let verdict = |ours, theirs| compare(SERIES, &outage(ours), &outage(theirs)).unwrap();
        for (ours, theirs) in [(0, 0), (3, 50), (25, 20)] {
            assert_eq!(verdict(ours, theirs), Verdict::Passed);
        }
        for (ours, theirs) in [(1, 0), (27, 20), (60, 50)] {
            std::assert_matches!(verdict(ours, theirs), Verdict::Worse(_), "{ours}");
        }
    }

    #[test]
    fn a_cell_that_cannot_tell_has_not_passed() {
        let mut busy = outage(20);
        busy.insert("late_percent".to_owned(), 5.0);
        for theirs in [busy, outage(60)] {
            std::assert_matches!(compare(SERIES, &outage(5), &theirs), Some(Verdict::Unknown(_)));
        }
        assert_eq!(compare(SERIES, &outage(0), &Figures::new()), None);
    }

    #[test]
    fn stray_failures_at_the_end_are_allowed_only_to_the_reference() {
        let mut strays = outage(20);
        strays.insert(format!("{SERIES}_failed_at_end"), 1.0);
        assert_eq!(compare(SERIES, &outage(5), &strays), Some(Verdict::Passed));
        for (ours, theirs) in [(&outage(40), &strays), (&strays, &outage(40)), (&strays, &strays)] {
            std::assert_matches!(compare(SERIES, ours, theirs), Some(Verdict::Worse(_)));
        }
    }

    #[test]
    fn goals_have_no_margin() {
        for (kind, seconds) in [(Kind::Kill, 3), (Kind::Upgrade, 0)] {
            assert!(missed_goals(kind, &outage(seconds)).is_empty());
            assert_eq!(missed_goals(kind, &outage(seconds + 1)).len(), 1);
        }
    }
}
