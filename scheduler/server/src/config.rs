//! The scheduler's configuration.

/// The configuration of a scheduler.
#[derive(Clone)]
pub struct SchedulerConfig {
    pub client: kube::Client,
    /// This instance's identity in the leader election, such as its node's name.
    pub identity: String,
    /// Only pods with this `spec.schedulerName` are scheduled.
    pub scheduler_name: String,
}

impl SchedulerConfig {
    /// Creates the configuration for `default-scheduler`.
    pub fn new(client: kube::Client, identity: &str) -> Self {
        Self {
            client,
            identity: identity.to_owned(),
            scheduler_name: "default-scheduler".to_owned(),
        }
    }
}
