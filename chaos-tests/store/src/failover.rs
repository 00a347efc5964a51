//! Measures how long it takes to recover from a fault. In the store's worlds, this is the time in which
//! writes were unavailable after a fault that hit the leader.

use crate::history::{Answer, Operation, Outcome};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// A fault that hit the leader while no other fault was active or had just ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderHit {
    pub at: Duration,
    /// The kind of fault.
    pub kind: String,
}

/// Recovery times by kind of fault.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Failovers(pub BTreeMap<String, Vec<Duration>>);

impl Failovers {
    /// Measures the time to the first acknowledged write that was requested after the fault.
    pub fn from_operations(operations: &[Operation], hits: &[LeaderHit]) -> Self {
        let mut all = Self::default();
        for hit in hits {
            let answers = operations
                .iter()
                .filter(|operation| operation.called >= hit.at && is_acknowledged_write(operation))
                .filter_map(|operation| operation.returned);
            if let Some(first) = answers.min() {
                all.add(&hit.kind, first.saturating_sub(hit.at));
            }
        }
        all
    }

    pub fn add(&mut self, kind: &str, time: Duration) {
        self.0.entry(kind.to_owned()).or_default().push(time);
    }

    /// Reads what [`Failovers::lines`] has written; skips other lines.
    pub fn read(&mut self, text: &str) {
        for line in text.lines() {
            let mut words = line.split(' ');
            if let (Some("failover"), Some(kind), Some(millis)) = (words.next(), words.next(), words.next())
                && let Ok(millis) = millis.parse()
            {
                self.add(kind, Duration::from_millis(millis));
            }
        }
    }

    /// One line for each time: `failover crash-leader 640 ms`.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let each = |(kind, times): (&String, &Vec<Duration>)| {
            let line = |time: &Duration| format!("failover {kind} {} ms", time.as_millis());
            times.iter().map(line).collect::<Vec<_>>()
        };
        self.0.iter().flat_map(each)
    }
}

impl fmt::Display for Failovers {
    /// One line for each kind, with the median.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (kind, times) in &self.0 {
            let (median, most) = median_and_most(times);
            writeln!(
                f,
                "{kind}, {} times: recovered after {median:?} (median), {most:?} (maximum)",
                times.len()
            )?;
        }
        Ok(())
    }
}

/// The median and maximum of times in any order, or zeros if there are none.
pub fn median_and_most(times: &[Duration]) -> (Duration, Duration) {
    let mut times = times.to_vec();
    times.sort_unstable();
    let median = times.get(times.len() / 2).copied().unwrap_or_default();
    (median, times.last().copied().unwrap_or_default())
}

/// Whether this is a put or delete that was answered.
pub fn is_acknowledged_write(operation: &Operation) -> bool {
    match &operation.outcome {
        Outcome::Answered { answer, .. } => matches!(answer, Answer::Put(_) | Answer::Delete(_)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::Failovers;
    use std::time::Duration;

    #[test]
    fn times_are_parsed_from_the_output_and_summarized() {
        let mut all = Failovers::default();
        all.read("fault x\nfailover crash-leader 640 ms\nfailover crash-leader 300 ms\n");
        all.read("failover restart-leader 9 ms\nKEPT seed 1");
        let lines: Vec<String> = all.lines().collect();
        assert_eq!(lines[2], "failover restart-leader 9 ms");
        assert_eq!(all.0["crash-leader"].len(), 2);
        assert!(all.to_string().contains("crash-leader, 2 times"), "{all}");
        assert_eq!(all.0["restart-leader"], [Duration::from_millis(9)]);
    }
}
