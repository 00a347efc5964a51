//! Limits the recommended replica count by stabilization windows, scaling policies, `minReplicas`
//! and `maxReplicas`. Source: `horizontal.go` `normalizeDesiredReplicas`,
//! `normalizeDesiredReplicasWithBehaviors` (1.36).

use super::history::History;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerBehavior};

/// The default stabilization window for scaling down, in seconds.
const DOWNSCALE_STABILIZATION_SECONDS: i32 = 300;

/// The reason and message of a condition.
pub type ConditionText = (&'static str, &'static str);

pub struct Bounds<'a> {
    pub min: i32,
    pub max: i32,
    pub current: i32,
    pub behavior: Option<&'a HorizontalPodAutoscalerBehavior>,
    pub now: Timestamp,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Limited {
    pub replicas: i32,
    /// The reason and message of the `AbleToScale` condition.
    pub able: ConditionText,
    /// The status, reason and message of the `ScalingLimited` condition.
    pub limited: (bool, ConditionText),
}

const READY: ConditionText = ("ReadyForNewScale", "recommended size matches current size");
const SCALE_DOWN_STABILIZED: ConditionText = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const SCALE_UP_STABILIZED: ConditionText = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const WITHIN: ConditionText = (
    "DesiredWithinRange",
    "the desired count is within the acceptable range",
);
const TOO_MANY: ConditionText = (
    "TooManyReplicas",
    "the desired replica count is more than the maximum replica count",
);
const TOO_FEW: ConditionText = (
    "TooFewReplicas",
    "the desired replica count is less than the minimum replica count",
);
const TOO_FAST_UP: ConditionText = (
    "ScaleUpLimit",
    "the desired replica count is increasing faster than the maximum scale rate",
);
const TOO_FAST_DOWN: ConditionText = (
    "ScaleDownLimit",
    "the desired replica count is decreasing faster than the maximum scale rate",
);

impl Bounds<'_> {
    /// Applies the limits to the recommendation `wanted`, and records it in `history`.
    pub fn apply(&self, wanted: i32, history: &mut History) -> Limited {
        let (stable, able) = self.stabilized(wanted, history);
        history.recommend(wanted, self.now);
        let able = if stable == wanted { READY } else { able };
        let (replicas, text) = match self.behavior {
            None => self.by_default(stable),
            Some(behavior) => self.by_policies(stable, behavior, history),
        };
        Limited {
            replicas,
            able,
            limited: (replicas != stable, text),
        }
    }

    fn stabilized(&self, wanted: i32, history: &History) -> (i32, ConditionText) {
        let recent = |seconds: i32| {
            let since = self.now - SignedDuration::from_secs(seconds.into());
            history.recommended_since(since).chain([wanted])
        };
        let window = |rules: Option<&HPAScalingRules>, otherwise| {
            let seconds = rules.and_then(|rules| rules.stabilization_window_seconds);
            seconds.unwrap_or(otherwise)
        };
        let Some(behavior) = self.behavior else {
            return (
                recent(DOWNSCALE_STABILIZATION_SECONDS).max().unwrap_or(wanted),
                SCALE_DOWN_STABILIZED,
            );
        };
        let lowest = recent(window(behavior.scale_up.as_ref(), 0))
            .min()
            .unwrap_or(wanted);
        let highest = recent(window(
            behavior.scale_down.as_ref(),
            DOWNSCALE_STABILIZATION_SECONDS,
        ))
        .max()
        .unwrap_or(wanted);
        let stable = self.current.max(lowest).min(highest);
        let text = if wanted >= self.current {
            SCALE_UP_STABILIZED
        } else {
            SCALE_DOWN_STABILIZED
        };
        (stable, text)
    }

    /// Returns the lower of `maxReplicas` and the scale-up limit `fastest`, with the condition
    /// text for that limit.
    fn upper_limit(&self, fastest: i32) -> (i32, ConditionText) {
        if self.max > fastest {
            (fastest, TOO_FAST_UP)
        } else {
            (self.max, TOO_MANY)
        }
    }

    /// Applies the limits for an HPA without `behavior`.
    /// One step may at most double the replica count, but scaling up to four replicas is always allowed.
    fn by_default(&self, wanted: i32) -> (i32, ConditionText) {
        let fastest = self.current.saturating_mul(2).max(4);
        let (most, why) = self.upper_limit(fastest);
        if wanted < self.min {
            (self.min, TOO_FEW)
        } else if wanted > most {
            (most, why)
        } else {
            (wanted, WITHIN)
        }
    }

    fn by_policies(
        &self,
        wanted: i32,
        behavior: &HorizontalPodAutoscalerBehavior,
        history: &History,
    ) -> (i32, ConditionText) {
        if wanted > self.current {
            let fastest = self
                .policy_limit(behavior.scale_up.as_ref(), history, true)
                .max(self.current);
            let (most, why) = self.upper_limit(fastest);
            if wanted > most {
                return (most, why);
            }
        } else if wanted < self.current {
            let fastest = self
                .policy_limit(behavior.scale_down.as_ref(), history, false)
                .min(self.current);
            let (least, why) = if self.min < fastest {
                (fastest, TOO_FAST_DOWN)
            } else {
                (self.min, TOO_FEW)
            };
            if wanted < least {
                return (least, why);
            }
        }
        (wanted, WITHIN)
    }

    /// The highest (if `grows`) or lowest replica count that the scaling policies allow now.
    fn policy_limit(&self, rules: Option<&HPAScalingRules>, history: &History, grows: bool) -> i32 {
        let select = rules.and_then(|rules| rules.select_policy.as_deref());
        if select == Some("Disabled") {
            return self.current;
        }
        let policies = rules
            .and_then(|rules| rules.policies.as_deref())
            .unwrap_or_default();
        let reached = policies.iter().map(|policy| {
            let from = history.size_before(policy.period_seconds, self.current, self.now);
            let change = if grows {
                policy.value
            } else {
                policy.value.saturating_neg()
            };
            if policy.type_ == "Pods" {
                return from.saturating_add(change);
            }
            let to = f64::from(from) * (1.0 + f64::from(change) / 100.0);
            // Round away from the starting count, so that a small percentage still changes it.
            (if grows { to.ceil() } else { to.floor() }) as i32
        });
        // `Min` means the smallest change: the lowest size when growing, the highest when shrinking.
        let reached = if (select == Some("Min")) == grows {
            reached.min()
        } else {
            reached.max()
        };
        reached.unwrap_or(if grows { i32::MAX } else { 0 })
    }
}
