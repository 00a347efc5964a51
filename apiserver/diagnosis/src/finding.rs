//! The result of one rule for one object.

use crate::context::{Context, metadata, selects};
use crate::kind;
use crate::report::{Problem, Reference, Scope, Severity};
use crate::words::line;
use kuberules::selector::Selector;

const MAX_EVIDENCE: usize = 8;
const MAX_SUSPECTS: usize = 16;

/// A problem that may still turn out to be the symptom of another.
#[derive(Debug, Clone, Default)]
pub struct Finding {
    pub problem: Problem,
    /// The objects whose problem, if they have one, explains this one. The first that has one counts.
    pub(crate) suspects: Vec<Reference>,
    /// What distinguishes the findings of one rule about one object, such as a container's name.
    pub(crate) part: String,
    /// Whether any more specific finding about the same object replaces this one.
    pub(crate) is_vague: bool,
    /// Whether the object does its work for others in spite of this.
    pub(crate) explains_nothing: bool,
    /// The zone of a node that has stopped reporting.
    pub(crate) silent_in: Option<String>,
    /// The namespaces that it concerns, if not all.
    pub(crate) namespaces: Option<Selector>,
}

impl Finding {
    pub(crate) fn failing(rule: &str, cause: &str, remedy: &str) -> Self {
        let problem = Problem {
            rule: rule.to_owned(),
            severity: Severity::Failing,
            cause: line(cause),
            remedy: line(remedy),
            ..Problem::default()
        };
        Self {
            problem,
            ..Self::default()
        }
    }

    pub(crate) fn warning(rule: &str, cause: &str, remedy: &str) -> Self {
        Self::failing(rule, cause, remedy).warning_if(true)
    }

    pub(crate) fn warning_if(mut self, is_mild: bool) -> Self {
        if is_mild {
            self.problem.severity = Severity::Warning;
        }
        self
    }

    /// Adds a line of evidence, unless it is empty.
    pub(crate) fn evidence(mut self, text: &str) -> Self {
        let text = line(text);
        let evidence = &mut self.problem.evidence;
        if !text.is_empty() && evidence.len() < MAX_EVIDENCE && !evidence.contains(&text) {
            evidence.push(text);
        }
        self
    }

    pub(crate) fn all_evidence(self, lines: impl IntoIterator<Item: AsRef<str>>) -> Self {
        lines
            .into_iter()
            .fold(self, |finding, text| finding.evidence(text.as_ref()))
    }

    pub(crate) fn command(mut self, command: &str) -> Self {
        self.problem.commands.push(line(command));
        self
    }

    pub(crate) fn suspect(mut self, objects: impl IntoIterator<Item = Reference>) -> Self {
        self.suspects.extend(objects.into_iter().take(MAX_SUSPECTS));
        self
    }

    pub(crate) fn see(mut self, object: Option<Reference>) -> Self {
        self.problem.see = object;
        self
    }

    pub(crate) fn part(mut self, part: &str) -> Self {
        self.part = line(part);
        self
    }

    pub(crate) fn vague(mut self) -> Self {
        self.is_vague = true;
        self
    }

    pub(crate) fn explains_nothing(mut self) -> Self {
        self.explains_nothing = true;
        self
    }

    pub(crate) fn for_cluster(mut self) -> Self {
        self.problem.scope = Scope::Cluster;
        self
    }

    pub(crate) fn only_in(mut self, namespaces: Option<Selector>) -> Self {
        self.namespaces = namespaces.filter(|selector| *selector != Selector::default());
        self
    }

    /// Whether it belongs in a report about this namespace. It does if the namespace can't be read.
    #[must_use]
    pub fn concerns(&self, context: &Context<'_>, namespace: &str) -> bool {
        self.namespaces.as_ref().is_none_or(|selector| {
            context
                .find(&kind::NAMESPACE.named("", namespace))
                .is_none_or(|found| selects(selector, metadata(&found)))
        })
    }

    /// The objects that must be examined too, because the cause may lie there.
    pub fn suspects(&self) -> &[Reference] {
        &self.suspects
    }
}
