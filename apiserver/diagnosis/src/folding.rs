//! Collects findings, and reduces them to their root causes.

use crate::finding::Finding;
use crate::kind::LEASE;
use crate::report::{Gap, Problem, Reference, Report, Scope, Severity, Verdict};
use crate::words::{labelled, list};
use std::collections::{BTreeMap, BTreeSet};

/// How many findings about workloads are kept, in all and for one namespace. Further ones are only counted.
const MAX_FINDINGS: usize = 10_000;
const MAX_IN_NAMESPACE: usize = 1000;
const MAX_PROBLEMS: usize = 200;
const MAX_AFFECTS: usize = 10;
/// From this many silent nodes in a zone on, one problem stands for all.
const OUTAGE: usize = 3;

/// The object, the rule and the part.
type Key = (Option<Reference>, String, String);

#[derive(Default)]
pub struct Findings {
    kept: BTreeMap<Key, Finding>,
    by_namespace: BTreeMap<String, usize>,
    dropped: usize,
}

impl Findings {
    /// Adds a finding. Of those that say the same about one object, the worst stands for all.
    pub fn add(&mut self, finding: Finding) {
        let problem = &finding.problem;
        let key = (problem.about.clone(), problem.rule.clone(), finding.part.clone());
        if let Some(known) = self.kept.get_mut(&key) {
            let pods = known.problem.pods + problem.pods;
            if problem.severity < known.problem.severity {
                *known = finding;
            }
            known.problem.pods = pods;
            return;
        }
        if let Some(about) = problem
            .about
            .as_ref()
            .filter(|_| problem.scope == Scope::Workload)
        {
            let held = self.by_namespace.entry(about.namespace.clone()).or_default();
            if *held >= MAX_IN_NAMESPACE || self.kept.len() >= MAX_FINDINGS {
                self.dropped += 1;
                return;
            }
            *held += 1;
        }
        self.kept.insert(key, finding);
    }

    /// Returns all root causes, the worst first.
    pub fn problems(self) -> Vec<Problem> {
        let mut all: Vec<_> = self.kept.into_values().collect();
        merge_outages(&mut all);
        let mut causes = causes(&all);
        let mut affected: BTreeMap<usize, BTreeSet<Reference>> = BTreeMap::new();
        for index in 0..all.len() {
            let root = root_of(&mut causes, index);
            if all[root].problem.about != all[index].problem.about {
                all[root].problem.pods += all[index].problem.pods;
                affected
                    .entry(root)
                    .or_default()
                    .extend(all[index].problem.about.clone());
            }
            // What breaks another thing isn't a mere warning.
            if all[root].problem.scope == Scope::Workload {
                all[root].problem.severity = all[root].problem.severity.min(all[index].problem.severity);
            }
        }
        let mut problems = Vec::new();
        for (index, finding) in all
            .into_iter()
            .enumerate()
            .filter(|(index, _)| causes[*index] == *index)
        {
            let affected = affected.remove(&index).unwrap_or_default();
            let mut problem = finding.problem;
            problem.affected = affected.len();
            problem.affects = affected.into_iter().take(MAX_AFFECTS).collect();
            // A leader's Lease only served to link its symptoms to it.
            problem
                .about
                .take_if(|about| about.kind() == LEASE && problem.scope == Scope::Cluster);
            problems.push(problem);
        }
        problems.sort_by_key(|problem| (problem.severity, problem.scope, problem.about.is_some()));
        problems
    }

    pub fn report(self, gaps: Vec<Gap>) -> Report {
        let dropped = self.dropped;
        let mut problems = self.problems();
        let omitted = dropped + problems.len().saturating_sub(MAX_PROBLEMS);
        problems.truncate(MAX_PROBLEMS);
        let verdict = match problems.first().map(|worst| worst.severity) {
            Some(Severity::Failing) => Verdict::Failing,
            Some(Severity::Warning) => Verdict::Warning,
            None if gaps.is_empty() => Verdict::Healthy,
            Some(Severity::Unknown) | None => Verdict::Unknown,
        };
        Report {
            verdict,
            problems,
            omitted,
            gaps,
            disabled: Vec::new(),
        }
    }
}

/// Returns for each finding the index of one that explains it, or its own. The links form no cycle.
fn causes(all: &[Finding]) -> Vec<usize> {
    let rank = |index: usize| (all[index].is_vague, all[index].problem.severity);
    let mut best: BTreeMap<&Reference, usize> = BTreeMap::new();
    for (index, finding) in all
        .iter()
        .enumerate()
        .filter(|(_, finding)| !finding.explains_nothing)
    {
        if let Some(about) = &finding.problem.about {
            let known = best.entry(about).or_insert(index);
            if rank(index) < rank(*known) {
                *known = index;
            }
        }
    }
    let mut causes: Vec<_> = (0..all.len()).collect();
    for (index, finding) in all.iter().enumerate() {
        let own = finding.problem.about.iter().filter(|_| finding.is_vague);
        for &cause in own
            .chain(&finding.suspects)
            .filter_map(|suspect| best.get(suspect))
        {
            if root_of(&mut causes, cause) != index {
                causes[index] = cause;
                break;
            }
        }
    }
    causes
}

/// Follows the links from `index`, and shortens them on the way.
fn root_of(causes: &mut [usize], mut index: usize) -> usize {
    while causes[index] != index {
        causes[index] = causes[causes[index]];
        index = causes[index];
    }
    index
}

/// Lets the first of the nodes that have fallen silent in one zone stand for the others.
fn merge_outages(all: &mut [Finding]) {
    let mut zones: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, finding) in all.iter().enumerate() {
        if let Some(zone) = &finding.silent_in {
            zones.entry(zone.clone()).or_default().push(index);
        }
    }
    for (zone, nodes) in zones.into_iter().filter(|(_, nodes)| nodes.len() >= OUTAGE) {
        let others = &nodes[1..];
        let names = list(
            others
                .iter()
                .flat_map(|&other| &all[other].problem.about)
                .map(|node| &node.name),
        );
        let first = &mut all[nodes[0]].problem;
        let zone = labelled(" of zone", &zone);
        first.cause = format!(
            "It and {} other nodes{zone} have stopped reporting.",
            others.len()
        );
        first.evidence = vec![format!("The others are {names}")];
        first.remedy =
            "Check the power and the network that these machines share. Their pods are replaced one node \
                        after the other."
                .to_owned();
        let first: Vec<_> = first.about.clone().into_iter().collect();
        for &other in others {
            all[other].suspects.clone_from(&first);
        }
    }
}
