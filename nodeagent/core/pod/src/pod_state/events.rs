//! A pod's events that wait for the next plan, and what earlier ones have said.

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodEvent {
    pub is_warning: bool,
    pub reason: &'static str,
    pub message: String,
    pub container: Option<String>,
}

impl PodEvent {
    pub(crate) fn normal(reason: &'static str, message: String) -> Self {
        Self {
            is_warning: false,
            reason,
            message,
            container: None,
        }
    }

    pub(crate) fn warning(reason: &'static str, message: String) -> Self {
        Self {
            is_warning: true,
            ..Self::normal(reason, message)
        }
    }
}

/// What the events have said about the pod's resize.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResizeReport {
    /// Whether a resize was granted since the last plan.
    pub(crate) is_granted: bool,
    /// The generation whose resize has started, and hasn't completed.
    pub(crate) started: Option<i64>,
    pub(crate) deferred: Option<i64>,
    pub(crate) error: Option<String>,
}
