//! Draws faults, leaders, pods, latencies and outages over one time axis, as SVG.

use super::{Observer, Report, escaped};
use crate::layout::Duty;
use crate::roster::{Life, Phase};
use crate::series::Series;
use crate::time::{Period, clock, shown};
use std::time::Duration;

/// The width of the labels to the left of the plot.
const LEFT: f64 = 130.0;
const PLOT: f64 = 1080.0;
const LANE: f64 = 22.0;
const CHART: f64 = 76.0;
/// The plot aggregates the latency samples into this many columns, so that the HTML page stays small.
const COLUMNS: usize = 540;
/// The approximate width of a character.
const CHARACTER: f64 = 7.0;
/// The page has this many colors for leaders.
const COLORS: usize = 6;
const MAX_PODS: usize = 60;
/// The end of a pod's name tells it from its siblings, and this much of it fits beside the plot.
const NAME_LENGTH: usize = 17;

pub fn svg(report: &Report) -> String {
    let mut canvas = Canvas {
        seconds: report.duration.as_secs_f64().max(1.0),
        top: 20.0,
        shapes: Vec::new(),
    };
    canvas.faults(report);
    for duty in Duty::ALL {
        canvas.leaders(report, duty);
    }
    for life in report.record.roster.notable(MAX_PODS) {
        canvas.pod(life, report.duration);
    }
    for (series, observer) in report.record.series.iter().zip(&report.observers) {
        canvas.chart(series, observer);
    }
    let front = std::mem::take(&mut canvas.shapes);
    canvas.background(report);
    format!(
        "<svg viewBox=\"0 0 {} {}\" role=\"img\" aria-label=\"Timeline of the run\">\n{}\n{}\n</svg>",
        LEFT + PLOT + 20.0,
        canvas.top,
        canvas.shapes.join("\n"),
        front.join("\n")
    )
}

struct Canvas {
    /// The length of the time axis.
    seconds: f64,
    /// The y coordinate of the plot's next horizontal row.
    top: f64,
    shapes: Vec<String>,
}

impl Canvas {
    fn background(&mut self, report: &Report) {
        let steps = [1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600];
        let step = steps.into_iter().find(|step| self.seconds / *step as f64 <= 14.0);
        let height = self.top - 16.0;
        for second in (0..=self.seconds as u64).step_by(step.unwrap_or(7200)) {
            let x = self.x(Duration::from_secs(second));
            self.rectangle("grid", x, 16.0, 1.0, height, "");
            self.text("time", x, 11.0, &format!("{:02}:{:02}", second / 60, second % 60));
        }
        for fault in &report.faults {
            let (x, width) = self.extent(fault.period);
            self.rectangle("band", x, 16.0, width, height, "");
        }
    }

    /// Draws the faults. Overlapping faults are drawn in separate rows.
    fn faults(&mut self, report: &Report) {
        self.text("", 0.0, self.top + 14.0, "faults");
        let mut lanes: Vec<Duration> = Vec::new();
        for (fault, incident) in report.faults.iter().zip(&report.record.incidents) {
            let free = lanes.iter().position(|end| *end <= fault.period.from);
            let lane = free.unwrap_or_else(|| {
                lanes.push(Duration::ZERO);
                lanes.len() - 1
            });
            lanes[lane] = fault.period.to;
            let labels = [
                format!("{} {} of {}", fault.number, fault.name, fault.target),
                format!(
                    "{} {}",
                    fault.number,
                    incident.pattern.unwrap_or(incident.fault.kind())
                ),
                fault.number.to_string(),
            ];
            let class = if fault.blamed { "blamed" } else { "fault" };
            let y = self.top + LANE * lane as f64;
            self.bar(class, fault.period, y, &labels, &incident.to_string());
        }
        self.top += LANE * lanes.len().max(1) as f64 + 6.0;
    }

    fn leaders(&mut self, report: &Report, duty: Duty) {
        self.text("", 0.0, self.top + 14.0, &format!("leader: {duty}"));
        for term in report.leaders.iter().filter(|term| term.duty == duty) {
            let machine = report
                .machines
                .iter()
                .position(|machine| machine.name == term.machine);
            let class = format!("leader{}", machine.unwrap_or(0) % COLORS);
            let short = term.machine.strip_prefix(&format!("{}-", report.setting.cluster));
            let labels = [short.unwrap_or(&term.machine).to_owned()];
            let from = clock(term.period.from);
            let to = clock(term.period.to);
            let title = format!("{} leads from {from} to {to}", term.machine);
            self.bar(&class, term.period, self.top, &labels, &title);
        }
        self.top += LANE;
    }

    fn pod(&mut self, life: &Life, end: Duration) {
        let name = &life.pod.name;
        let short = name.get(name.len().saturating_sub(NAME_LENGTH)..);
        self.text("", 0.0, self.top + 14.0, short.unwrap_or(name));
        let ends = life.states.iter().skip(1).map(|(at, _)| *at).chain([end]);
        for ((from, state), to) in life.states.iter().zip(ends) {
            let (class, words) = match state.phase {
                Phase::Pending => ("pending", "pending"),
                Phase::Ready => ("ready", "ready"),
                Phase::NotReady => ("unready", "not ready"),
                Phase::Terminating => ("terminating", "terminating"),
                Phase::Gone => continue,
            };
            let place = match &*state.node {
                "" => words.to_owned(),
                node => format!("{words} on {node}"),
            };
            let title = format!(
                "pod {} is {place} from {} to {}",
                life.pod.full_name(),
                clock(*from),
                clock(to)
            );
            self.bar(
                class,
                Period { from: *from, to },
                self.top,
                &[place, words.to_owned()],
                &title,
            );
        }
        self.top += LANE;
    }

    fn chart(&mut self, series: &Series, observer: &Observer) {
        let name: String = series.name.chars().take(160).collect();
        self.text("", 0.0, self.top + 22.0, &name);
        let top = self.top + 30.0;
        let bottom = top + CHART;
        for (label, milliseconds) in [
            ("1 ms", 1),
            ("10 ms", 10),
            ("100 ms", 100),
            ("1 s", 1000),
            ("10 s", 10_000),
        ] {
            let y = bottom - height(Duration::from_millis(milliseconds));
            self.rectangle("grid", LEFT, y, PLOT, 1.0, "");
            self.text("scale", LEFT - 6.0, y + 4.0, label);
        }
        let mut columns = vec![(None::<Duration>, false); COLUMNS];
        for sample in &series.samples {
            let share = sample.period.from.as_secs_f64() / self.seconds;
            let (slowest, failed) = &mut columns[((share * COLUMNS as f64) as usize).min(COLUMNS - 1)];
            match sample.error {
                None => *slowest = (*slowest).max(Some(sample.period.length())),
                Some(_) => *failed = true,
            }
        }
        let width = PLOT / COLUMNS as f64;
        for (column, (slowest, failed)) in columns.into_iter().enumerate() {
            let x = LEFT + width * column as f64;
            if let Some(height) = slowest.map(|slowest| height(slowest).max(1.0)) {
                self.rectangle("latency", x, bottom - height, width, height, "");
            }
            if failed {
                self.rectangle("failure", x, bottom + 2.0, width, 5.0, "");
            }
        }
        for outage in &observer.outages {
            let (x, width) = self.extent(*outage);
            // Draw no bar for a short outage, because the tick marks for failed attempts already show it.
            if width >= 2.0 && outage.length() >= Duration::from_secs(1) {
                let title = format!("outage of {} from {}", shown(outage.length()), clock(outage.from));
                self.rectangle("outage", x, top, width, CHART, &title);
            }
        }
        self.top = bottom + 10.0;
    }

    /// Draws a bar with the first label that fits into it.
    fn bar(&mut self, class: &str, period: Period, y: f64, labels: &[String], title: &str) {
        let (x, width) = self.extent(period);
        self.rectangle(class, x, y, width, LANE - 3.0, title);
        if let Some(label) = labels
            .iter()
            .find(|label| label.len() as f64 * CHARACTER + 2.0 <= width)
        {
            self.text("", x + 2.0, y + 14.0, label);
        }
    }

    fn rectangle(&mut self, class: &str, x: f64, y: f64, width: f64, height: f64, title: &str) {
        let end = match title {
            "" => "/>".to_owned(),
            title => format!("><title>{}</title></rect>", escaped(title)),
        };
        self.shapes.push(format!(
            r#"<rect class="{class}" x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}"{end}"#
        ));
    }

    fn text(&mut self, class: &str, x: f64, y: f64, text: &str) {
        let text = escaped(text);
        self.shapes.push(format!(
            r#"<text class="{class}" x="{x:.1}" y="{y:.1}">{text}</text>"#
        ));
    }

    fn x(&self, moment: Duration) -> f64 {
        LEFT + PLOT * moment.as_secs_f64() / self.seconds
    }

    /// The left edge and the width of a period.
    fn extent(&self, period: Period) -> (f64, f64) {
        let x = self.x(period.from);
        (x, (self.x(period.to) - x).max(1.0))
    }
}

/// Maps a latency to a bar height, on a logarithmic scale from 1 ms to 10 s.
fn height(latency: Duration) -> f64 {
    CHART * ((latency.as_secs_f64() * 1e3).max(1.0).log10() / 4.0).min(1.0)
}
