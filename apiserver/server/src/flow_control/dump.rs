//! The table at `/debug/api_priority_and_fairness/dump_priority_levels`
//! (`apiserver/pkg/util/flowcontrol/apf_controller_debug.go`).

use super::{FlowController, QueueSet};

const HEADER: [&str; 10] = [
    "PriorityLevelName",
    "ActiveQueues",
    "IsIdle",
    "IsQuiescing",
    "WaitingRequests",
    "ExecutingRequests",
    "DispatchedRequests",
    "RejectedRequests",
    "TimedoutRequests",
    "CancelledRequests",
];
const NARROWEST_COLUMN: usize = 8;

impl FlowController {
    /// Returns one row for each priority level. Exempt requests aren't counted.
    pub(crate) fn dump_priority_levels(&self) -> String {
        let mut rows = vec![HEADER.map(str::to_owned)];
        rows.extend(self.queues.lock().rows());
        let width = |column: usize| {
            let widths = rows.iter().map(|row| row[column].len() + ", ".len());
            widths.fold(NARROWEST_COLUMN, usize::max)
        };
        let widths: Vec<usize> = (0..HEADER.len()).map(width).collect();
        let mut text = String::new();
        for [cells @ .., last] in &rows {
            for (cell, &width) in cells.iter().zip(&widths) {
                text.push_str(&format!("{:width$}", cell.clone() + ","));
            }
            text.push_str(last);
            text.push('\n');
        }
        text
    }
}

impl QueueSet {
    fn rows(&self) -> impl Iterator<Item = [String; 10]> {
        self.levels.stats().map(|(level, running, waiting, _)| {
            let count = |outcomes: &[&str]| {
                let counts = self.counts.iter();
                let counts = counts.filter(|((of, _, outcome), _)| of == level && outcomes.contains(outcome));
                counts.map(|(_, count)| count).sum::<u64>().to_string()
            };
            [
                level.to_owned(),
                self.levels.active_queues(level).to_string(),
                (running + waiting == 0).to_string(),
                self.levels.is_draining(level).to_string(),
                waiting.to_string(),
                running.to_string(),
                count(&["dispatched"]),
                count(&["queue-full", "time-out", "cancelled"]),
                count(&["time-out"]),
                count(&["cancelled"]),
            ]
        })
    }
}
