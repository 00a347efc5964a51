//! Counts the findings of the admission plugin PodSecurity.

use apiserver_core::admission::PodSecurityFinding;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use support::metrics::{Exposition, Labels};

pub(crate) struct PodSecurityCounts(Mutex<BTreeMap<PodSecurityFinding, u64>>);

impl Default for PodSecurityCounts {
    fn default() -> Self {
        let zeros = PodSecurityFinding::usual()
            .into_iter()
            .map(|finding| (finding, 0));
        Self(Mutex::new(zeros.collect()))
    }
}

impl PodSecurityCounts {
    pub(crate) fn add(&self, findings: &[PodSecurityFinding]) {
        for &finding in findings {
            *self.0.lock().entry(finding).or_default() += 1;
        }
    }

    pub(crate) fn write(&self, all: &mut Exposition) {
        let counts = self.0.lock().clone();
        for (finding, count) in counts {
            let (name, pairs) = finding.series();
            let pairs: Vec<_> = pairs
                .iter()
                .map(|(name, value)| (*name, value.as_str()))
                .collect();
            all.counter(name, &Labels::new(&pairs), count);
        }
    }
}
