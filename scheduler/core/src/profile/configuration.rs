//! Reads a `KubeSchedulerConfiguration`. A setting that would change decisions in a way that this scheduler
//! can't follow is refused by name. Follows `pkg/scheduler/apis/config/{v1,validation}` (1.36).

use super::defaults::{FILTERS, UNWEIGHTED, are_default_arguments};
use super::{DEFAULT_SCHEDULER, Profile, Profiles, Resource, SCORES, Strategy};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::time::Duration;
use yaml::Node;

const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const KIND: &str = "KubeSchedulerConfiguration";
/// The plugins that do nothing but score, so that `multiPoint` may disable them.
const ONLY_SCORES: [&str; 2] = ["NodeResourcesBalancedAllocation", "ImageLocality"];
/// The score plugins that fail without their PreScore.
const NEED_PRE_SCORE: [&str; 3] = ["TaintToleration", "PodTopologySpread", "InterPodAffinity"];
const PREEMPTION: &str = "DefaultPreemption";

/// What a scheduler takes from a `KubeSchedulerConfiguration`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Configuration {
    pub profiles: Profiles,
    /// The name of the Lease in `kube-system`. Schedulers with different profiles need different Leases.
    pub lease: String,
    /// The settings that are given, but have no effect.
    pub without_effect: Vec<&'static str>,
}

impl Default for Configuration {
    fn default() -> Self {
        Self {
            profiles: Profiles::default(),
            lease: "kube-scheduler".to_owned(),
            without_effect: Vec::new(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigurationError {
    #[error("this isn't a {KIND} of {API_VERSION}")]
    Kind,
    /// A field has the wrong type, or is unknown or unsupported.
    #[error(transparent)]
    Field(#[from] yaml::Error),
    #[error("line {line}: {place}: {why}")]
    Value {
        line: usize,
        place: String,
        why: &'static str,
    },
}

/// `place` is a path, which a colon and a name may follow. [`Configuration::read`] looks up its line.
fn refused<T>(place: String, why: &'static str) -> Result<T, ConfigurationError> {
    Err(ConfigurationError::Value { line: 0, place, why })
}

fn percentage(given: Option<i64>, place: &str) -> Result<Option<u8>, ConfigurationError> {
    match given.map(u8::try_from) {
        None => Ok(None),
        Some(Ok(valid @ 0..=100)) => Ok(Some(valid)),
        Some(_) => refused(place.to_owned(), "not in valid range [0-100]"),
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    profiles: Vec<GivenProfile>,
    extenders: Vec<IgnoredAny>,
    leader_election: LeaderElection,
    client_connection: Option<IgnoredAny>,
    parallelism: Option<IgnoredAny>,
    percentage_of_nodes_to_score: Option<i64>,
    enable_profiling: Option<IgnoredAny>,
    enable_contention_profiling: Option<IgnoredAny>,
    delay_cache_until_active: Option<IgnoredAny>,
    pod_initial_backoff_seconds: Option<IgnoredAny>,
    pod_max_backoff_seconds: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct LeaderElection {
    resource_name: Option<String>,
    resource_namespace: Option<String>,
    resource_lock: Option<IgnoredAny>,
    leader_elect: Option<bool>,
    lease_duration: Option<IgnoredAny>,
    renew_deadline: Option<IgnoredAny>,
    retry_period: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct GivenProfile {
    scheduler_name: Option<String>,
    percentage_of_nodes_to_score: Option<i64>,
    plugins: ExtensionPoints,
    plugin_config: Vec<PluginConfig>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct ExtensionPoints {
    multi_point: PluginSet,
    pre_filter: PluginSet,
    filter: PluginSet,
    post_filter: PluginSet,
    pre_score: PluginSet,
    score: PluginSet,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PluginSet {
    enabled: Vec<Weighted>,
    disabled: Vec<Weighted>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Weighted {
    name: String,
    #[serde(default)]
    weight: u32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PluginConfig {
    name: String,
    #[serde(default)]
    args: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct FitArgs {
    #[serde(rename = "apiVersion")]
    _api_version: IgnoredAny,
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    scoring_strategy: Option<ScoringStrategy>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct VolumeArgs {
    #[serde(rename = "apiVersion")]
    _api_version: IgnoredAny,
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    bind_timeout_seconds: Option<u32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ScoringStrategy {
    r#type: StrategyType,
    #[serde(default)]
    resources: Vec<Weighted>,
    requested_to_capacity_ratio: Option<Ratio>,
}

#[derive(Deserialize)]
enum StrategyType {
    LeastAllocated,
    MostAllocated,
    RequestedToCapacityRatio,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ratio {
    shape: Vec<Point>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Point {
    utilization: u8,
    score: u8,
}

impl Configuration {
    /// # Errors
    /// When the document is invalid, or has a setting that isn't supported. The error has its line and key.
    pub fn read(document: &Node) -> Result<Self, ConfigurationError> {
        let mut result = Self::validate(&document.without_empty());
        if let Err(ConfigurationError::Value { line, place, .. }) = &mut result {
            *line = document.nearest(place.split(':').next().unwrap_or_default()).line;
        }
        result
    }

    fn validate(document: &Node) -> Result<Self, ConfigurationError> {
        let given: Document = document.read("")?;
        if given.api_version != API_VERSION || given.kind != KIND {
            return Err(ConfigurationError::Kind);
        }
        if !given.extenders.is_empty() {
            let why = "extenders aren't supported; run kube-scheduler as a second scheduler for the pods that need one";
            return refused("extenders".to_owned(), why);
        }
        let shared = percentage(given.percentage_of_nodes_to_score, "percentageOfNodesToScore")?.unwrap_or(0);
        let mut profiles: Vec<Profile> = Vec::new();
        let are_several = given.profiles.len() > 1;
        for (index, read) in given.profiles.into_iter().enumerate() {
            let place = format!("profiles[{index}]");
            if read.scheduler_name.as_ref().map_or(are_several, String::is_empty) {
                return refused(format!("{place}.schedulerName"), "a name is required");
            }
            let profile = read.profile(document, &place, shared)?;
            if profiles.iter().any(|known| known.name == profile.name) {
                return refused(format!("{place}.schedulerName"), "another profile has this name");
            }
            profiles.push(profile);
        }
        if profiles.is_empty() {
            profiles.push(Profile {
                percentage_of_nodes: shared,
                ..Profile::default()
            });
        }
        let election = given.leader_election;
        let default = Self::default();
        if election
            .resource_namespace
            .is_some_and(|namespace| !namespace.is_empty() && namespace != "kube-system")
        {
            return refused(
                "leaderElection.resourceNamespace".to_owned(),
                "only kube-system is supported",
            );
        }
        if election.leader_elect == Some(false) {
            let why = "the scheduler always elects a leader; a second scheduler needs its own resourceName";
            return refused("leaderElection.leaderElect".to_owned(), why);
        }
        let idle = [
            ("clientConnection", given.client_connection),
            ("parallelism", given.parallelism),
            ("enableProfiling", given.enable_profiling),
            ("enableContentionProfiling", given.enable_contention_profiling),
            ("delayCacheUntilActive", given.delay_cache_until_active),
            ("podInitialBackoffSeconds", given.pod_initial_backoff_seconds),
            ("podMaxBackoffSeconds", given.pod_max_backoff_seconds),
            ("leaderElection.resourceLock", election.resource_lock),
            ("leaderElection.leaseDuration", election.lease_duration),
            ("leaderElection.renewDeadline", election.renew_deadline),
            ("leaderElection.retryPeriod", election.retry_period),
        ];
        Ok(Self {
            profiles: Profiles(profiles.into()),
            lease: election
                .resource_name
                .filter(|name| !name.is_empty())
                .unwrap_or(default.lease),
            without_effect: idle
                .into_iter()
                .filter_map(|(name, given)| given.map(|_| name))
                .collect(),
        })
    }
}

impl GivenProfile {
    fn profile(
        self,
        document: &Node,
        place: &str,
        shared_percentage: u8,
    ) -> Result<Profile, ConfigurationError> {
        let own = percentage(
            self.percentage_of_nodes_to_score,
            &format!("{place}.percentageOfNodesToScore"),
        )?;
        let mut profile = Profile {
            percentage_of_nodes: own.unwrap_or(shared_percentage),
            name: self
                .scheduler_name
                .unwrap_or_else(|| DEFAULT_SCHEDULER.to_owned()),
            ..Profile::default()
        };
        let ExtensionPoints {
            mut multi_point,
            pre_filter,
            filter,
            post_filter,
            pre_score,
            score,
        } = self.plugins;
        pre_filter.keeps_filters(&format!("{place}.plugins.preFilter"))?;
        filter.keeps_filters(&format!("{place}.plugins.filter"))?;
        let mut named = post_filter.enabled.iter().chain(&post_filter.disabled);
        if let Some(other) = named.find(|plugin| plugin.name != PREEMPTION && plugin.name != "*") {
            let place = format!("{place}.plugins.postFilter: {}", other.name);
            return refused(place, "only DefaultPreemption can be enabled or disabled here");
        }
        let has_preemption = |plugins: &[Weighted]| plugins.iter().any(|plugin| plugin.name == PREEMPTION);
        let is_inherited = has_preemption(&multi_point.enabled) || !has_preemption(&multi_point.disabled);
        profile.preempts =
            has_preemption(&post_filter.enabled) || (is_inherited && post_filter.disabled.is_empty());
        multi_point.disabled.retain(|plugin| plugin.name != PREEMPTION);
        for plugin in &multi_point.disabled {
            if !ONLY_SCORES.contains(&plugin.name.as_str()) {
                let place = format!("{place}.plugins.multiPoint.disabled: {}", plugin.name);
                return refused(
                    place,
                    "filters can't be disabled; to disable its score, name the plugin under `score`",
                );
            }
        }
        multi_point
            .enabled
            .retain(|plugin| !UNWEIGHTED.contains(&plugin.name.as_str()));
        multi_point.apply(&mut profile.weights, &format!("{place}.plugins.multiPoint"))?;
        score.apply(&mut profile.weights, &format!("{place}.plugins.score"))?;
        // PreScore only prepares Score, so it may be disabled together with it.
        let mut prepared = profile.weights;
        pre_score.apply(&mut prepared, &format!("{place}.plugins.preScore"))?;
        for (((name, _), weight), prepared) in SCORES.iter().zip(profile.weights).zip(prepared) {
            if weight > 0 && prepared == 0 && NEED_PRE_SCORE.contains(name) {
                return refused(
                    format!("{place}.plugins.preScore.disabled: {name}"),
                    "disable it under `score` too",
                );
            }
        }
        for (index, config) in self.plugin_config.iter().enumerate() {
            let path = format!("{place}.pluginConfig[{index}]");
            let place = format!("{path}: {}", config.name);
            if self.plugin_config[..index]
                .iter()
                .any(|other| other.name == config.name)
            {
                return refused(place, "the plugin is configured twice");
            }
            if are_default_arguments(&config.name, &config.args) {
                continue;
            }
            let path = format!("{path}.args");
            if config.name == "VolumeBinding" {
                let given = document
                    .nearest(&path)
                    .read::<VolumeArgs>(&path)?
                    .bind_timeout_seconds;
                profile.volume_timeout = given.map_or(profile.volume_timeout, |seconds| {
                    Duration::from_secs(seconds.into())
                });
                continue;
            }
            if config.name != "NodeResourcesFit" {
                return refused(
                    place,
                    "only NodeResourcesFit and VolumeBinding can have other arguments than their default ones",
                );
            }
            if !config.args.is_null()
                && let Some(strategy) = document.nearest(&path).read::<FitArgs>(&path)?.scoring_strategy
            {
                strategy.apply(&mut profile, &format!("{path}.scoringStrategy"))?;
            }
        }
        Ok(profile)
    }
}

impl PluginSet {
    /// Accepts filters that run anyway. Upstream then runs them earlier, which changes no decision.
    fn keeps_filters(&self, place: &str) -> Result<(), ConfigurationError> {
        if let Some(plugin) = self.disabled.first() {
            return refused(
                format!("{place}.disabled: {}", plugin.name),
                "filters can't be disabled",
            );
        }
        match self
            .enabled
            .iter()
            .find(|plugin| !FILTERS.contains(&plugin.name.as_str()))
        {
            Some(plugin) => refused(
                format!("{place}.enabled: {}", plugin.name),
                "this scheduler has no such filter",
            ),
            None => Ok(()),
        }
    }

    fn apply(&self, weights: &mut [i64], place: &str) -> Result<(), ConfigurationError> {
        let index = |plugin: &Weighted| match SCORES.iter().position(|(name, _)| *name == plugin.name) {
            Some(index) => Ok(index),
            None => refused(
                format!("{place}: {}", plugin.name),
                "this scheduler has no such score plugin",
            ),
        };
        for plugin in &self.disabled {
            match plugin.name.as_str() {
                "*" => weights.fill(0),
                // Upstream has a score for it, which is always 0 without a shape.
                "VolumeBinding" => {}
                _ => weights[index(plugin)?] = 0,
            }
        }
        for plugin in &self.enabled {
            weights[index(plugin)?] = plugin.weight.max(1).into();
        }
        Ok(())
    }
}

impl ScoringStrategy {
    fn apply(self, profile: &mut Profile, place: &str) -> Result<(), ConfigurationError> {
        let ratio_place = || format!("{place}.requestedToCapacityRatio");
        profile.strategy = match (self.r#type, self.requested_to_capacity_ratio) {
            (StrategyType::LeastAllocated, None) => Strategy::LeastAllocated,
            (StrategyType::MostAllocated, None) => Strategy::MostAllocated,
            (StrategyType::RequestedToCapacityRatio, Some(Ratio { shape })) => {
                let is_valid = !shape.is_empty()
                    && shape.is_sorted_by(|a, b| a.utilization < b.utilization)
                    && shape
                        .iter()
                        .all(|point| point.utilization <= 100 && point.score <= 10);
                if !is_valid {
                    return refused(
                        ratio_place(),
                        "the shape needs ascending utilizations up to 100, with scores up to 10",
                    );
                }
                let points = shape
                    .iter()
                    .map(|point| (point.utilization.into(), i64::from(point.score) * 10));
                Strategy::RequestedToCapacityRatio(points.collect())
            }
            _ => {
                return refused(
                    ratio_place(),
                    "it is required for the type of that name, and only for it",
                );
            }
        };
        if !self.resources.is_empty() {
            profile.resources.clear();
        }
        for Weighted { name, weight } in self.resources {
            if weight > 100 {
                return refused(
                    format!("{place}.resources: {name}"),
                    "the weight must be from 1 to 100",
                );
            }
            let resource = match name.as_str() {
                "cpu" => Resource::Cpu,
                "memory" => Resource::Memory,
                "ephemeral-storage" => Resource::EphemeralStorage,
                _ => Resource::Scalar(name),
            };
            profile.resources.push((resource, weight.max(1).into()));
        }
        Ok(())
    }
}
