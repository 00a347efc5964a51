//! Plans that users write in YAML, and that a failed run leaves behind.

use super::{EntryError, Pace, Plan, PlanError, Start, Step, TAIL};
use crate::fault::Fault;
use crate::kind::Kind;
use crate::layout::Layout;
use crate::pods::Choice;
use crate::target::Target;
use crate::time::{DurationError, MAX_RUN_DURATION, parse_duration, written};
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;

/// The default pause before each fault.
pub(super) const REST_PERIOD: Duration = Duration::from_secs(10);
const DELAY: Duration = Duration::from_millis(100);
/// The delay is limited because delayed packets are buffered in memory.
const MAX_DELAY: Duration = Duration::from_secs(10);
const LOSS_PERCENT: u8 = 10;
const IOPS: u32 = 20;
const SHIFT_SECONDS: i32 = 600;
/// A written scenario tries at most so many equal pods.
const MAX_ROUNDS: usize = 5;
const MIN_FAULT_DURATION: Duration = Duration::from_millis(100);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Scenario {
    rest: Option<String>,
    /// The faults come this often, and each round adds one to their turns.
    rounds: Option<u8>,
    faults: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    fault: String,
    target: Option<String>,
    groups: Option<Vec<Vec<String>>>,
    #[serde(rename = "for")]
    lasts: String,
    rest: Option<String>,
    overlap: Option<String>,
    delay: Option<String>,
    /// A number, with or without `%`.
    percent: Option<String>,
    iops: Option<u32>,
    /// A duration that may be negative.
    shift: Option<String>,
    turn: Option<u16>,
    command: Option<String>,
}

fn percentage(text: &str) -> Option<u8> {
    yaml::from_slice(text.strip_suffix('%').unwrap_or(text).as_bytes()).ok()
}

/// Parses the shift of a clock, such as `10m` or `-90s`, into seconds.
pub fn parse_shift(text: &str) -> Result<i32, EntryError> {
    let (sign, amount) = text.strip_prefix('-').map_or((1, text), |amount| (-1, amount));
    match parse_duration(amount).map(|amount| i32::try_from(amount.as_secs())) {
        Ok(Ok(seconds @ 1..)) => Ok(sign * seconds),
        _ => Err(EntryError::Shift),
    }
}

impl Plan {
    /// Parses a scenario. With `repeat_for`, the scenario is repeated as often as it fits into that duration.
    ///
    /// # Errors
    /// When the text isn't a scenario, or a fault isn't possible in this cluster.
    pub fn from_scenario(
        text: &[u8],
        repeat_for: Option<Duration>,
        layout: &Layout,
    ) -> Result<Self, PlanError> {
        let scenario: Scenario = yaml::from_slice_strict(text)?;
        let rest = optional(scenario.rest.as_deref()).map_err(PlanError::Rest)?;
        let tail = rest.unwrap_or_default().max(TAIL);
        let rest = rest.unwrap_or(REST_PERIOD);
        let mut round = Vec::new();
        let mut pace = Pace::default();
        let rounds = scenario.rounds.unwrap_or(1);
        if rounds == 0 {
            return Err(PlanError::NoRound);
        }
        let entries =
            (0..rounds).flat_map(|shift| (1..).zip(&scenario.faults).map(move |entry| (shift, entry)));
        for (shift, (number, entry)) in entries {
            let invalid = |reason| PlanError::Step { number, reason };
            for step in entry.steps(rest, layout).map_err(invalid)? {
                if round.is_empty() && matches!(step.start, Start::Overlap(_)) {
                    return Err(invalid(EntryError::FirstOverlaps));
                }
                step.check(layout).map_err(EntryError::Step).map_err(invalid)?;
                pace.add(&step);
                round.push((step, entry.turn.map(|turn| turn.saturating_add(shift.into()))));
            }
        }
        if round.is_empty() {
            return Err(PlanError::Empty);
        }
        let once = pace.last_end + rest;
        let duration = repeat_for.unwrap_or(once);
        if once > MAX_RUN_DURATION {
            return Err(PlanError::TooLong);
        }
        if duration < once {
            return Err(PlanError::TooShort(once));
        }
        let rounds = (duration - rest).as_nanos() / pace.last_end.as_nanos();
        let steps = (0..rounds).flat_map(|_| round.iter().cloned());
        Ok(Self {
            steps: in_turns(steps),
            duration,
            tail,
            is_drawn: false,
            untried: Vec::new(),
        })
    }

    /// No label may tell a leader from its peers, and it may be another pod the next time. So a repetition needs a
    /// round for each pod that a target had to choose from.
    pub fn rounds(&self) -> usize {
        let peers = self.steps.iter().map(|step| step.peers.min(MAX_ROUNDS));
        peers.fold(1, usize::max)
    }

    /// Writes the plan as a scenario, with its [`Self::rounds`].
    pub fn scenario(&self) -> String {
        self.scenario_with_rounds(self.rounds())
    }

    pub fn scenario_with_rounds(&self, rounds: usize) -> String {
        let lines = self
            .steps
            .iter()
            .map(|step| format!("- {{{}}}\n", keys(step).join(", ")));
        let rest = (self.tail != TAIL).then(|| format!("rest: {}\n", written(self.tail)));
        let rounds = (rounds > 1).then(|| format!("rounds: {rounds}\n"));
        format!(
            "{}{}faults:\n{}",
            rest.unwrap_or_default(),
            rounds.unwrap_or_default(),
            lines.collect::<String>()
        )
    }
}

fn keys(step: &Step) -> Vec<String> {
    // JSON is also YAML.
    let groups = step
        .groups
        .iter()
        .map(|group| group.iter().map(Target::to_string).collect::<Vec<_>>());
    let target = match &groups.into_iter().collect::<Vec<_>>()[..] {
        [] => format!("command: {}", json!(step.command)),
        [group] if group.len() == 1 => format!("target: {}", json!(group[0])),
        groups => format!("groups: {}", json!(groups)),
    };
    let mut keys = vec![format!("fault: {}", step.fault.kind()), target];
    let is_one_of_many = step.pods().any(|pods| matches!(pods.choice, Choice::One(_)));
    keys.extend(is_one_of_many.then(|| format!("turn: {}", step.turn)));
    keys.extend(match step.fault {
        Fault::Delay(delay) => Some(format!("delay: {}", written(delay))),
        Fault::Loss(percent) => Some(format!("percent: {percent}")),
        Fault::SlowDisk(iops) => Some(format!("iops: {iops}")),
        Fault::Clock(seconds) => Some(format!("shift: {seconds}s")),
        _ => None,
    });
    keys.push(format!("for: {}", written(step.lasts.max(MIN_FAULT_DURATION))));
    keys.push(match step.start {
        Start::Rest(rest) => format!("rest: {}", written(rest)),
        Start::Overlap(offset) => format!("overlap: {}", written(offset)),
    });
    keys
}

/// Gives steps with the same targets consecutive round-robin positions, so that three faults that target
/// `node` hit three different nodes. A step may state its position instead.
fn in_turns(steps: impl Iterator<Item = (Step, Option<u16>)>) -> Vec<Step> {
    let mut turns = std::collections::BTreeMap::new();
    let with_turn = |(step, given): (Step, Option<u16>)| {
        let next = turns.entry(step.target()).or_insert(0);
        let turn = given.map_or(*next, usize::from);
        *next = turn + 1;
        Step { turn, ..step }
    };
    steps.map(with_turn).collect()
}

impl Entry {
    /// Only `roll` has several steps.
    fn steps(&self, usual_rest: Duration, layout: &Layout) -> Result<Vec<Step>, EntryError> {
        let mut start = match (
            optional(self.rest.as_deref())?,
            optional(self.overlap.as_deref())?,
        ) {
            (Some(_), Some(_)) => return Err(EntryError::RestAndOverlap),
            (None, Some(offset)) => Start::Overlap(offset),
            (rest, None) => Start::Rest(rest.unwrap_or(usual_rest)),
        };
        let lasts = parse_duration(&self.lasts)?;
        if lasts < MIN_FAULT_DURATION {
            return Err(EntryError::TooShort);
        }
        let kind = self.fault.parse()?;
        let fault = self.fault(kind)?;
        let targets = match kind {
            Kind::KillAll | Kind::Roll if self.target.is_some() => return Err(EntryError::OwnTargets(kind)),
            Kind::Run if self.target.is_some() || self.command.as_deref().is_none_or(str::is_empty) => {
                return Err(EntryError::Command);
            }
            Kind::Run => vec![Vec::new()],
            Kind::KillAll => vec![vec![vec![Target::ControlPlane]]],
            Kind::Roll => {
                let machines = layout
                    .machines
                    .iter()
                    .filter(|machine| machine.api || machine.store);
                machines
                    .map(|machine| vec![vec![Target::Machine(machine.name.clone())]])
                    .collect::<Vec<_>>()
            }
            _ => vec![self.groups(fault)?],
        };
        let step = |groups| Step {
            start: std::mem::replace(&mut start, Start::Rest(usual_rest)),
            fault,
            pattern: kind.pattern(),
            groups,
            turn: 0,
            lasts,
            peers: 1,
            command: self.command.clone(),
        };
        Ok(targets.into_iter().map(step).collect())
    }

    fn fault(&self, kind: Kind) -> Result<Fault, EntryError> {
        for (key, is_given, owner) in [
            ("delay", self.delay.is_some(), Kind::Delay),
            ("percent", self.percent.is_some(), Kind::Loss),
            ("iops", self.iops.is_some(), Kind::SlowDisk),
            ("shift", self.shift.is_some(), Kind::Clock),
            ("groups", self.groups.is_some(), Kind::Partition),
            ("command", self.command.is_some(), Kind::Run),
        ] {
            if is_given && kind != owner {
                return Err(EntryError::ForeignKey { key, owner, kind });
            }
        }
        match kind {
            Kind::Kill | Kind::KillAll => Ok(Fault::Kill),
            Kind::Restart | Kind::Roll => Ok(Fault::Restart),
            Kind::Pause => Ok(Fault::Pause),
            Kind::Wipe => Ok(Fault::Wipe),
            Kind::Cut => Ok(Fault::Cut),
            Kind::Partition => Ok(Fault::Partition),
            Kind::OneWay => Ok(Fault::OneWay),
            Kind::Bridge => Ok(Fault::Bridge),
            Kind::FullDisk => Ok(Fault::FullDisk),
            Kind::PowerCut => Ok(Fault::PowerCut),
            Kind::HungDisk => Ok(Fault::HungDisk),
            Kind::Dns => Ok(Fault::Dns),
            Kind::Drain => Ok(Fault::Drain),
            Kind::Rollout => Ok(Fault::Rollout),
            Kind::Cpu => Ok(Fault::Cpu),
            Kind::Memory => Ok(Fault::Memory),
            Kind::Run => Ok(Fault::Run),
            Kind::Clock => self
                .shift
                .as_deref()
                .map_or(Ok(SHIFT_SECONDS), parse_shift)
                .map(Fault::Clock),
            Kind::Delay => match optional(self.delay.as_deref())?.unwrap_or(DELAY) {
                delay if delay.as_millis() > 0 && delay <= MAX_DELAY => Ok(Fault::Delay(delay)),
                _ => Err(EntryError::Delay),
            },
            Kind::Loss => match self.percent.as_deref().map_or(Some(LOSS_PERCENT), percentage) {
                Some(percent @ 1..=99) => Ok(Fault::Loss(percent)),
                _ => Err(EntryError::Percent),
            },
            Kind::SlowDisk => match self.iops.unwrap_or(IOPS) {
                // The minimum is 2, because Linux rejects a limit of 1 IOPS.
                iops @ 2..=1_000_000 => Ok(Fault::SlowDisk(iops)),
                _ => Err(EntryError::Iops),
            },
        }
    }

    fn groups(&self, fault: Fault) -> Result<Vec<Vec<Target>>, EntryError> {
        match (&self.target, &self.groups) {
            (Some(target), None) => Ok(vec![vec![target.parse()?]]),
            (None, Some(groups)) if groups.is_empty() || groups.iter().any(Vec::is_empty) => {
                Err(EntryError::EmptyGroup)
            }
            (None, Some(groups)) => groups
                .iter()
                .map(|group| {
                    group
                        .iter()
                        .map(|target| target.parse::<Target>().map_err(EntryError::Target))
                        .collect()
                })
                .collect(),
            _ if fault == Fault::Partition => Err(EntryError::TargetOrGroups),
            _ => Err(EntryError::NoTarget),
        }
    }
}

fn optional(text: Option<&str>) -> Result<Option<Duration>, DurationError> {
    text.map(parse_duration).transpose()
}

#[cfg(test)]
mod tests {
    use crate::{Kind, Layout, Plan};
    use std::time::Duration;

    fn read(text: &str, repeat_for: Option<u64>) -> Result<Plan, String> {
        let mut layout = Layout::stacked(3);
        layout.impossible.insert(Kind::FullDisk, "no disks".to_owned());
        let repeat_for = repeat_for.map(Duration::from_secs);
        Plan::from_scenario(text.as_bytes(), repeat_for, &layout).map_err(|error| error.to_string())
    }

    #[test]
    fn faults_follow_or_overlap_each_other() {
        let text = "
rest: 5s
faults:
- {fault: delay, target: 'region:a', delay: 250ms, for: 1m}
- {fault: kill, target: leader, overlap: 10s, for: 20s}
- {fault: partition, groups: [[machine:server-1, node], [follower]], rest: 1s, for: 4s}
";
        let plan = read(text, None).unwrap();
        assert_eq!(
            plan.lines(),
            [
                "00:05.0 delay 250 ms of region:a for 60.0 s",
                "00:15.0 kill of leader:store for 20.0 s",
                "01:06.0 partition of machine:server-1, node | follower for 4.0 s",
            ]
        );
        assert_eq!(plan.duration, Duration::from_secs(75));
    }

    #[test]
    fn a_repeated_scenario_takes_its_targets_in_turn() {
        let text = "faults: [{fault: kill, target: node, for: 20s}]";
        let plan = read(text, Some(105)).unwrap();
        assert_eq!(
            plan.steps.iter().map(|step| step.turn).collect::<Vec<_>>(),
            [0, 1, 2]
        );
        assert!(read(text, Some(39)).unwrap_err().contains("at least 40.0 s"));
    }

    #[test]
    fn a_written_scenario_is_read_as_the_same_plan() {
        let text = r#"
faults:
- {fault: delay, target: 'pod:shop/tier in (a, b)', turn: 2, delay: 250ms, for: 1500ms}
- {fault: clock, target: leader, shift: -90s, overlap: 1s, for: 20s}
- {fault: partition, groups: [[machine:server-1, node], [follower]], rest: 1s, for: 4s}
- {fault: loss, target: 'node-of:lease:shop/leader', percent: 7, for: 4s}
- {fault: partition, groups: [['pod:app=db'], ['pods:app=db', 'pods:app=web']], turn: 1, for: 4s}
- {fault: run, command: 'echo "a: b"', for: 4s}
- {fault: drain, target: node, for: 4s}
"#;
        let plan = read(text, None).unwrap();
        assert_eq!(read(&plan.scenario(), None).unwrap(), plan);
        let alone = plan.keeping(&[1]);
        assert_eq!(alone.lines(), ["00:10.0 clock -90 s of leader:store for 20.0 s"]);
        assert_eq!(read(&alone.scenario(), None).unwrap(), alone);
    }

    #[test]
    fn only_a_long_rest_of_the_file_changes_the_tail_and_a_written_scenario_keeps_it() {
        for (rest, seconds) in [("", 30), ("rest: 0s,", 30), ("rest: 2m,", 120)] {
            let text = format!("{{{rest} faults: [{{fault: kill, target: node, rest: 1s, for: 1s}}]}}");
            let written = read(&text, None).unwrap().keeping(&[0]).scenario();
            assert_eq!(read(&written, None).unwrap().tail.as_secs(), seconds);
        }
    }

    #[test]
    fn a_written_scenario_has_a_round_for_each_of_the_equal_pods() {
        let mut plan = read(
            "faults: [{fault: cut, target: 'pod:app=db', turn: 1, for: 1s}]",
            None,
        )
        .unwrap();
        plan.steps[0].peers = 3;
        let again = read(&plan.scenario(), None).unwrap();
        assert_eq!(
            again.steps.iter().map(|step| step.turn).collect::<Vec<_>>(),
            [1, 2, 3]
        );
        assert!(read("{rounds: 0, faults: [{fault: cut, target: node, for: 1s}]}", None).is_err());
    }

    #[test]
    fn a_scenario_takes_patterns() {
        let text = "
faults:
- {fault: delay, target: node, for: 5s}
- {fault: roll, overlap: 1s, for: 4s}
- {fault: kill-all, for: 1s}
";
        assert_eq!(
            read(text, None).unwrap().lines(),
            [
                "00:10.0 delay 100 ms of node for 5.0 s",
                "00:11.0 roll of machine:blue-server-1 for 4.0 s",
                "00:25.0 roll of machine:blue-server-2 for 4.0 s",
                "00:39.0 roll of machine:blue-server-3 for 4.0 s",
                "00:53.0 kill-all of control-plane for 1.0 s"
            ]
        );
    }

    #[test]
    fn a_pattern_is_written_as_its_faults() {
        let plan = read("faults: [{fault: kill-all, for: 1s}]", None).unwrap();
        let text = plan.scenario();
        assert!(text.contains(r#"fault: kill, target: "control-plane""#), "{text}");
    }

    #[test]
    fn a_percentage_may_have_its_sign() {
        let lines = |percent: &str| {
            let text = format!("faults: [{{fault: loss, target: node, for: 1s, percent: {percent}}}]");
            read(&text, None).unwrap().lines()
        };
        assert_eq!(lines("25%"), lines("25"));
    }

    #[test]
    fn mistakes_are_found_before_the_first_fault() {
        for (entry, message) in [
            (
                "fault: kil, target: node, for: 1s",
                "fault 2: unknown fault `kil`",
            ),
            ("fault: kill, targt: node, for: 1s", "targt"),
            ("fault: kill, target: node, target: node, for: 1s", "target"),
            ("fault: kill, target: node", "for"),
            ("fault: kill, for: 1s", "`target` is missing"),
            ("fault: kill, target: node, for: 20", "`20` isn't a duration"),
            ("fault: kill, target: node, for: 0s", "at least 100ms"),
            ("fault: kill, target: node, for: -1s", "between 0s and 24h"),
            ("fault: kill, target: node, for: 24h", "longer than 24 hours"),
            (
                "fault: kill, target: node, for: 1s, delay: 1s",
                "belongs to the fault `delay`",
            ),
            (
                "fault: kill, target: node, for: 1s, rest: 1s, overlap: 1s",
                "exclude",
            ),
            ("fault: kill, target: 'machine:x', for: 1s", "no machine `x`"),
            (
                "fault: loss, target: node, for: 1s, percent: 100",
                "between 1 and 99",
            ),
            ("fault: roll, target: node, for: 1s", "takes no `target`"),
            ("fault: dns, target: node, for: 1s", "`dns` hits pods"),
            ("fault: clock, target: 'pod:a=b', for: 1s", "node-of:"),
            (
                "fault: clock, target: node, shift: 0s, for: 1s",
                "`shift` must be",
            ),
            ("fault: power-cut, target: node, for: 1s", "no disk of its own"),
            (
                "fault: partition, groups: [['pod:a=b'], [node]], for: 1s",
                "either pods or machines",
            ),
            ("fault: run, for: 1s", "needs a `command`"),
            (
                "fault: kill, target: node, command: 'true', for: 1s",
                "belongs to the fault `run`",
            ),
            ("fault: memory, target: node, for: 1s", "`memory` hits pods"),
            ("fault: drain, target: 'pod:a=b', for: 1s", "node-of:"),
            ("fault: partition, groups: [[node], []], for: 1s", "each group"),
            (
                "fault: slow-disk, target: node, for: 1s",
                "no member of the store",
            ),
            (
                "fault: full-disk, target: leader, for: 1s",
                "isn't possible here: no disks",
            ),
        ] {
            let text = format!("faults: [{{fault: pause, target: node, for: 1s}}, {{{entry}}}]");
            let error = read(&text, None).unwrap_err();
            assert!(error.contains(message), "{entry}: {error}");
        }
        assert!(read("faults: []", None).unwrap_err().contains("no faults"));
    }
}
