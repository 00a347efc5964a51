//! The scheduler's configuration.

use kubeclient::LeaseLane;
use scheduler_core::{Configuration, Profiles};

/// The configuration of a scheduler.
#[derive(Clone)]
pub struct SchedulerConfig {
    pub client: kube::Client,
    /// This instance's identity in the leader election, such as its node's name.
    pub identity: String,
    /// Only pods whose `spec.schedulerName` is that of a profile are scheduled.
    pub profiles: Profiles,
    /// The name of the Lease for the leader election.
    pub lease: String,
    /// Where the Lease is renewed. Without a lane, renewals share the scheduler's client and runtime.
    pub lease_lane: Option<LeaseLane>,
}

impl SchedulerConfig {
    /// Creates the configuration for `default-scheduler`.
    pub fn new(client: kube::Client, identity: &str) -> Self {
        let Configuration { profiles, lease, .. } = Configuration::default();
        Self {
            client,
            identity: identity.to_owned(),
            profiles,
            lease,
            lease_lane: None,
        }
    }
}
