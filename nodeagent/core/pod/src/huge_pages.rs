//! A machine's pools of huge pages, and the limits of pods and containers on them.
//!
//! Follows `GetHugepageLimitsFromResources` in `pkg/kubelet/kuberuntime` and `HugePageLimits` in
//! `pkg/kubelet/cm` (1.36).

use k8s_openapi::api::core::v1::{Container, Pod};
use kuberules::resources::{self, Amounts, Options, PodResources as _, Side};

/// The size of a page and that of its whole pool, in bytes, for each size that the kernel supports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HugePages(Vec<(i64, i64)>);

impl HugePages {
    /// Adds a pool from the name of its directory in sysfs and the contents of its `nr_hugepages`.
    pub fn add(&mut self, directory: &str, count: &str) {
        let size = directory
            .strip_prefix("hugepages-")
            .and_then(|rest| rest.strip_suffix("kB"));
        if let (Some(Ok(size)), Ok(count)) = (size.map(str::parse::<i64>), count.trim().parse::<i64>()) {
            let size = size.saturating_mul(1024);
            self.0.push((size, size.saturating_mul(count)));
            self.0.sort_unstable();
        }
    }

    pub fn total_bytes(&self) -> i64 {
        self.0.iter().map(|(_, pool)| *pool).fold(0, i64::saturating_add)
    }

    /// Returns the name and the quantity of each pool as a resource of the node.
    pub fn resources(&self) -> impl Iterator<Item = (String, String)> {
        let pools = self.0.iter();
        pools.map(|(size, pool)| {
            (
                format!("hugepages-{}", binary_quantity(*size)),
                binary_quantity(*pool),
            )
        })
    }

    pub fn pod_limits(&self, pod: &Pod) -> Vec<(String, i64)> {
        self.limits(&resources::limits(pod, Options::default()))
    }

    /// A container without a limit of its own has the pod-level one.
    pub(crate) fn container_limits(&self, pod: &Pod, container: &Container) -> Vec<(String, i64)> {
        let mut amounts = pod.pod_level(Side::Limits);
        amounts.append(&mut resources::parse(
            container.resources.as_ref().and_then(|own| own.limits.as_ref()),
        ));
        self.limits(&amounts)
    }

    fn limits(&self, amounts: &Amounts) -> Vec<(String, i64)> {
        let limits = self.0.iter().map(|(size, _)| {
            let size = binary_quantity(*size);
            let limit = amounts.get(&format!("hugepages-{size}"));
            (size.replace('i', "B"), limit.map_or(0, quantity::Quantity::value))
        });
        limits.collect()
    }
}

/// Formats an amount with the largest binary suffix that leaves a whole number.
pub fn binary_quantity(amount: i64) -> String {
    let steps = if amount == 0 {
        0
    } else {
        amount.trailing_zeros() / 10
    };
    let suffix = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"][steps as usize];
    format!("{}{suffix}", amount >> (10 * steps))
}

#[cfg(test)]
mod tests {
    use super::HugePages;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    #[test]
    fn a_pod_gets_the_pages_that_it_asks_for_and_no_others() {
        let mut pages = HugePages::default();
        pages.add("hugepages-64kB", "0\n");
        pages.add("hugepages-2048kB", "512\n");
        pages.add("hugepages-1048576kB", "1\n");
        let limited = |amount: &str| json!({"limits": {"hugepages-2Mi": amount}});
        let spec = json!({"resources": limited("8Mi"), "containers": [{"resources": limited("2Mi")}, {}]});
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        let limits = |bytes| {
            [
                ("64KB".to_owned(), 0),
                ("2MB".to_owned(), bytes),
                ("1GB".to_owned(), 0),
            ]
        };
        let containers = &pod.spec.as_ref().unwrap().containers;
        assert_eq!(pages.pod_limits(&pod), limits(8 << 20));
        assert_eq!(pages.container_limits(&pod, &containers[0]), limits(2 << 20));
        assert_eq!(pages.container_limits(&pod, &containers[1]), limits(8 << 20));
    }
}
