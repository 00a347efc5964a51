//! Everything that happens in a run.

use crate::fault::{Effect, Fault};
use crate::layout::{Duty, Leaders};
use crate::series::{Sample, Series, Source};
use crate::time::{Period, clock, shown};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// A fault that has happened.
#[derive(Debug, Clone)]
pub struct Incident {
    /// The number of its step, from 1.
    pub number: usize,
    pub fault: Fault,
    /// As the plan has it.
    pub target: String,
    /// The names of the machines that it hit, by group.
    pub victims: Vec<Vec<String>>,
    /// What they led when it began.
    pub duties: Vec<Duty>,
    pub effects: BTreeSet<Effect>,
    /// Whether nothing else was wrong when it began.
    pub alone: bool,
    pub at: Duration,
    pub until: Option<Duration>,
    /// When the cluster was found healthy again.
    pub recovered: Option<Duration>,
}

#[derive(Debug, Clone, Default)]
pub struct Record {
    pub incidents: Vec<Incident>,
    /// Steps that were left out, by number, each with the reason.
    pub skipped: Vec<(usize, String)>,
    /// The leaders after each change.
    pub leaders: Vec<(Duration, Leaders)>,
    pub series: Vec<Series>,
    /// What was still wrong when the time for recovery was over.
    pub unrecovered: Option<String>,
    /// When this record was taken.
    pub end: Duration,
}

#[derive(Debug, Clone, Copy)]
pub struct SeriesId(usize);

/// Collects the [`Record`], and tells the user what happens. Cheap to clone.
#[derive(Clone)]
pub struct Journal {
    origin: Instant,
    record: Arc<Mutex<Record>>,
    listener: Arc<dyn Fn(&str) + Send + Sync>,
}

impl Journal {
    /// Moments count from `origin`. `listener` gets a line for each event.
    pub fn new(origin: Instant, listener: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self {
            origin,
            record: Arc::default(),
            listener: Arc::new(listener),
        }
    }

    pub fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    pub fn tell(&self, event: &str) {
        (self.listener)(&format!("{}  {event}", clock(self.now())));
    }

    pub fn add_series(&self, name: &str, source: Source) -> SeriesId {
        self.with(|record| {
            record.series.push(Series {
                name: name.to_owned(),
                source,
                samples: Vec::new(),
            });
            SeriesId(record.series.len() - 1)
        })
    }

    /// Notes an attempt that began at `from` and has just ended.
    pub fn note(&self, series: SeriesId, from: Duration, error: Option<String>) {
        let period = Period { from, to: self.now() };
        self.with(|record| record.series[series.0].samples.push(Sample { period, error }));
    }

    /// How the attempts fared that ended after `since`, in one line.
    pub fn summary(&self, since: Duration) -> String {
        let part = |series: &Series| {
            let recent = series
                .samples
                .iter()
                .rev()
                .take_while(|sample| sample.period.to > since);
            let (good, all) = recent.fold((0, 0), |(good, all), sample| {
                (good + usize::from(sample.error.is_none()), all + 1)
            });
            format!("{} {good}/{all}", series.name)
        };
        self.with(|record| record.series.iter().map(part).collect::<Vec<_>>().join(", "))
    }

    pub fn record(&self) -> Record {
        Record {
            end: self.now(),
            ..self.with(|record| record.clone())
        }
    }

    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut Record) -> T) -> T {
        // After a panic, the faults still have to be ended.
        access(&mut self.record.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Incident {
    pub fn is_active(&self, at: Duration) -> bool {
        self.at <= at && self.until.is_none_or(|until| at < until)
    }

    /// The fault and what it hit: `kill of blue-server-1 (leader:store)`.
    pub(crate) fn title(&self) -> String {
        let groups: Vec<String> = self.victims.iter().map(|group| group.join(", ")).collect();
        format!("{} of {} ({})", self.fault, groups.join(" | "), self.target)
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fault {}, {} at {}", self.number, self.title(), clock(self.at))?;
        match self.until {
            Some(until) => write!(f, " for {}", shown(until.saturating_sub(self.at))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
impl Incident {
    pub(crate) fn kill(
        layout: &crate::Layout,
        number: usize,
        machine: usize,
        seconds: std::ops::Range<u64>,
    ) -> Self {
        Self {
            number,
            fault: Fault::Kill,
            target: "server".to_owned(),
            victims: vec![vec![layout.name(machine).to_owned()]],
            duties: Vec::new(),
            effects: [Effect::Kill(machine)].into(),
            alone: true,
            at: Duration::from_secs(seconds.start),
            until: Some(Duration::from_secs(seconds.end)),
            recovered: Some(Duration::from_secs(seconds.end + 1)),
        }
    }
}
