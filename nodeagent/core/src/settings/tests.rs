use super::{Headroom, NodeResources, Signal, Thresholds, node_labels, node_taints};
use serde_json::json;

fn list(text: &str) -> Vec<&str> {
    text.split(',').collect()
}

#[test]
fn a_node_may_have_only_the_labels_that_the_api_server_accepts_from_it() {
    let text = "disk = ssd,,example.com/empty=,node.kubernetes.io/pool=a,x.kubelet.kubernetes.io/y=1,\
                topology.kubernetes.io/zone=z,notkubernetes.io/a=b,disk=nvme";
    let labels = node_labels(&list(text)).expect("labels");
    assert_eq!(labels.len(), 6);
    assert_eq!((&*labels["disk"], &*labels["example.com/empty"]), ("nvme", ""));
    for (bad, said) in [
        ("disk", "expected KEY=VALUE"),
        ("=ssd", "name in the key"),
        ("a/b/c=d", "name in the key"),
        ("Example.com/a=b", "prefix"),
        ("a=b c", "the value"),
        (&format!("a={}", "b".repeat(64)), "the value"),
        ("node-role.kubernetes.io/worker=", "kubectl label node"),
        ("node-restriction.kubernetes.io/team=a", "kubectl label node"),
        ("k8s.io/a=b", "kubectl label node"),
    ] {
        let error = node_labels(&[bad]).expect_err(bad).to_string();
        assert!(error.contains(bad) && error.contains(said), "{error}");
    }
}

#[test]
fn taints_need_an_effect_and_are_unique() {
    let taints = node_taints(&list("a=b:NoSchedule,a:NoExecute,x.io/c=:PreferNoSchedule"));
    let expected = json!([
        {"key": "a", "value": "b", "effect": "NoSchedule"},
        {"key": "a", "effect": "NoExecute"},
        {"key": "x.io/c", "effect": "PreferNoSchedule"}]);
    assert_eq!(json!(taints.expect("taints")), expected);
    for bad in [
        "a",
        "a=b",
        "a=b:noschedule",
        "a=b=c:NoSchedule",
        "a:b:NoSchedule",
        ":NoSchedule",
        "a:NoSchedule-",
        "a=1:NoSchedule,a=2:NoSchedule",
    ] {
        assert!(node_taints(&list(bad)).is_err(), "{bad}");
    }
}

/// The example of "Reserve Compute Resources for System Daemons" on kubernetes.io.
#[test]
fn allocatable_is_the_capacity_without_reservations_and_thresholds() {
    let parse = |text| NodeResources::parse(&list(text)).expect("amounts");
    let capacity = parse("cpu=16,memory=32Gi,ephemeral-storage=100Gi");
    let kube = parse("cpu=1000m,memory=2Gi,ephemeral-storage=1Gi");
    let reserved = kube.plus(parse("cpu=500m,memory=1Gi,ephemeral-storage=1Gi"));
    let eviction = Thresholds::parse(&list("memory.available<500Mi,nodefs.available<10%")).expect("valid");
    let left = capacity.allocatable(reserved, &eviction);
    assert_eq!(left.cpu_milli, 14_500);
    assert_eq!(left.memory_bytes, (29 << 30) - (500 << 20));
    // Upstream's 10 % is the 32-bit number 0.100000001490116.
    assert_eq!(left.storage_bytes, (88 << 30) - 160);
    assert_eq!(capacity.exhausted_by(reserved, &eviction), None);
    for (text, name) in [
        ("cpu=16", "cpu"),
        ("memory=31.6Gi", "memory"),
        ("memory=9E", "memory"),
    ] {
        assert_eq!(capacity.exhausted_by(parse(text), &eviction), Some(name));
    }
    for bad in ["cpu", "gpu=1", "memory=1GB", "memory=-1", "memory=10%"] {
        assert!(NodeResources::parse(&[bad]).is_err(), "{bad}");
    }
}

#[test]
fn a_threshold_is_met_below_its_quantity_or_share() {
    let text = "memory.available<1Ki,nodefs.inodesFree<7.5%,imagefs.available<100%,pid.available<0%";
    let thresholds = Thresholds::parse(&list(text)).expect("valid");
    let is_met = |signal, available, capacity| thresholds.is_met(signal, Headroom { available, capacity });
    assert!(is_met(Signal::Memory, 1023, 9999) && !is_met(Signal::Memory, 1024, 9999));
    assert!(is_met(Signal::NodeFsInodes, 74, 1000) && !is_met(Signal::NodeFsInodes, 75, 1000));
    assert!(!is_met(Signal::NodeFsInodes, 0, 0), "no inodes are counted");
    for off in [Signal::ImageFsSpace, Signal::Pids, Signal::NodeFsSpace] {
        assert!(!is_met(off, 0, 1000), "{off:?}");
    }
    for bad in [
        "memory.available=1Gi",
        "memory<1Gi",
        "memory.available<0",
        "memory.available<-1Gi",
        "memory.available<101%",
        "memory.available<-1%",
        "memory.available<NaN%",
        "memory.available<",
    ] {
        assert!(Thresholds::parse(&[bad]).is_err(), "{bad}");
    }
}
