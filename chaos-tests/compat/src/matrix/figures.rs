//! Counts what the clients and the volumes saw during one fault.

use anyhow::{Context as _, ensure};
use results::Figures;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

pub const APPLICATIONS: [&str; 6] = ["replicated", "logger", "slow", "writer", "stateful", "guarded"];
/// An application has recovered once no request has failed for this long.
pub const QUIET: Duration = Duration::from_secs(8);
/// A request that starts later than this says more about the host than about the cluster.
const LATE: Duration = Duration::from_millis(500);
/// By chance, one of three endpoints misses the 48 requests of this time once in 300 million tries.
const UNUSED: Duration = Duration::from_secs(6);

/// One way to use one application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Series {
    Name(&'static str),
    Address(&'static str),
    /// A lookup of a name outside of the cluster.
    External,
}

impl Series {
    pub fn all() -> Vec<Self> {
        let internal = APPLICATIONS
            .into_iter()
            .flat_map(|name| [Self::Name(name), Self::Address(name)]);
        internal.chain([Self::External]).collect()
    }

    pub fn is_replicated(self) -> bool {
        matches!(
            self,
            Self::Name("replicated" | "logger") | Self::Address("replicated" | "logger")
        )
    }
}

impl fmt::Display for Series {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(application) => write!(formatter, "{application}_name"),
            Self::Address(application) => write!(formatter, "{application}_address"),
            Self::External => formatter.write_str("external_name"),
        }
    }
}

#[derive(Debug)]
pub struct Request {
    /// When it was due.
    pub at: Duration,
    /// The number of the client's machine.
    pub machine: usize,
    pub series: Series,
    /// Who responded, or why nobody did.
    pub outcome: Result<String, String>,
    /// How much later it started.
    pub delay: Duration,
}

/// `requests` are in the order of their times.
pub fn from_requests(requests: &[Request]) -> Figures {
    let Some(end) = requests.last().map(|request| request.at) else {
        return Figures::new();
    };
    let late = requests.iter().filter(|request| request.delay > LATE).count();
    let mut figures = Figures::from([
        ("observed_s".to_owned(), end.as_secs() as f64),
        (
            "late_percent".to_owned(),
            100.0 * late as f64 / requests.len() as f64,
        ),
        ("lost_endpoints".to_owned(), lost_endpoints(requests, end) as f64),
    ]);
    for series in Series::all() {
        let failed = requests
            .iter()
            .filter(|request| request.series == series && request.outcome.is_err());
        let times: Vec<_> = failed.map(|request| request.at).collect();
        let seconds: BTreeSet<_> = times.iter().map(Duration::as_secs).collect();
        let last = times.last().map_or(0.0, Duration::as_secs_f64);
        for (name, value) in [
            ("failed", times.len() as f64),
            ("failing_s", seconds.len() as f64),
            ("last_failure_s", (last * 10.0).ceil() / 10.0),
            (
                "failed_at_end",
                times.iter().filter(|at| **at + QUIET > end).count() as f64,
            ),
        ] {
            figures.insert(format!("{series}_{name}"), value);
        }
    }
    figures
}

/// Counts the replicas that didn't respond to some client for [`UNUSED`], whatever the API says of them.
fn lost_endpoints(requests: &[Request], end: Duration) -> usize {
    const REPLICAS: usize = 6;
    let machines: BTreeSet<_> = requests.iter().map(|request| request.machine).collect();
    // Until when each pod has served each client without a gap.
    let mut served = BTreeMap::<&str, BTreeMap<usize, Duration>>::new();
    for request in requests.iter().filter(|request| request.series.is_replicated()) {
        if let Ok(pod) = &request.outcome {
            let until = served.entry(pod).or_default().entry(request.machine).or_default();
            if *until + UNUSED >= request.at {
                *until = request.at;
            }
        }
    }
    let kept = served.values().filter(|clients| {
        clients.len() == machines.len() && clients.values().all(|until| *until + UNUSED >= end)
    });
    REPLICAS.saturating_sub(kept.count())
}

/// Counts the writes of pods whose successor has written already. Each line has a time and a pod.
pub fn overlapping_writes(lines: &str) -> anyhow::Result<usize> {
    let mut writes = Vec::new();
    for line in lines.lines() {
        let (time, pod) = line
            .split_once(' ')
            .with_context(|| format!("failed to parse the write {line:?}"))?;
        writes.push((time.parse::<f64>()?, pod));
    }
    ensure!(!writes.is_empty(), "nothing was written to a volume");
    writes.sort_by(|one, other| one.0.total_cmp(&other.0));
    let (mut writers, mut count) = (Vec::new(), 0);
    for (_, pod) in writes {
        if !writers.contains(&pod) {
            writers.push(pod);
        }
        count += usize::from(writers.last() != Some(&pod));
    }
    Ok(count)
}

/// A line for each series that has failed, and one with the other figures.
pub fn summary(figures: &Figures) -> String {
    let figure = |name: &str| figures.get(name).copied().unwrap_or(f64::NAN);
    let mut text = String::new();
    for series in Series::all() {
        let [failed, seconds, last] =
            ["failed", "failing_s", "last_failure_s"].map(|name| figure(&format!("{series}_{name}")));
        if failed > 0.0 {
            text += &format!("  {series}: {failed} failed in {seconds} s, the last after {last} s\n");
        }
    }
    text + &format!(
        "  in {} s: {} overlapping writes, {} lost endpoints, {:.1}% of the requests sent late\n",
        figure("observed_s"),
        figure("writer_overlapping_writes") + figure("stateful_overlapping_writes"),
        figure("lost_endpoints"),
        figure("late_percent"),
    )
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// A minute in which six pods take turns. `fails` gets the second and the pod.
    pub fn minute(series: Series, fails: impl Fn(u64, u64) -> bool) -> Figures {
        from_requests(
            &(0..480)
                .map(|slot: u64| Request {
                    at: Duration::from_millis(125 * slot),
                    machine: 1,
                    series,
                    outcome: if fails(slot / 8, slot % 6) {
                        Err(String::new())
                    } else {
                        Ok((slot % 6).to_string())
                    },
                    delay: Duration::ZERO,
                })
                .collect::<Vec<_>>(),
        )
    }

    #[test]
    fn two_outages_add_up_without_the_time_between_them() {
        let figures = minute(Series::Name("slow"), |second, _| second < 3 || second == 20);
        assert_eq!(figures["slow_name_failed"], 32.0);
        assert_eq!(figures["slow_name_failing_s"], 4.0);
        assert_eq!(figures["slow_name_last_failure_s"], 20.9);
        assert_eq!(figures["slow_address_failed"], 0.0);
    }

    #[test]
    fn an_endpoint_is_lost_wherever_its_gap_is() {
        for (gap, lost) in [
            (5..8, 0.0),
            (0..9, 1.0),
            (20..30, 1.0),
            (50..60, 1.0),
            (0..60, 1.0),
        ] {
            let figures = minute(Series::Name("logger"), |second, pod| {
                pod == 0 && gap.contains(&second)
            });
            assert_eq!(figures["lost_endpoints"], lost, "{gap:?}");
        }
    }

    #[test]
    fn only_writes_after_a_successor_overlap() {
        assert_eq!(overlapping_writes("10.5 b\n8 a\n9 a\n").unwrap(), 0);
        assert_eq!(overlapping_writes("1 a\n3 a\n9 a\n2 b\n4 b\n").unwrap(), 2);
        assert!(overlapping_writes("").is_err());
    }
}
