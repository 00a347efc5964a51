use super::{Accounts, Budget, Budgets, Cost, Pool, Refusal, Space, Write};
use crate::ledger::{Extent, Tally};
use jsontree::json;

const MIB: u64 = 1 << 20;

fn uncounted(memory_mib: u64) -> Budget {
    Budget::new(Budgets {
        memory_bytes: memory_mib * MIB,
        store_quota_bytes: None,
    })
}

fn counted(memory_mib: u64) -> Budget {
    let budget = uncounted(memory_mib);
    budget.set_counted(Pool::Objects);
    budget
}

fn holding(budget: &Budget, account: &str, memory: u64, stored: u64) -> Tally {
    let mut accounts = Accounts::default();
    accounts.change(account, Cost::default(), Cost { memory, stored });
    Tally::new(budget.ledger(Pool::Objects), "reports", accounts)
}

fn creation(account: &str, memory: u64, stored: u64) -> Write<'_> {
    Write {
        pool: Pool::Objects,
        account,
        resource: "reports",
        runs_pods: false,
        old: None,
        new: Cost { memory, stored },
    }
}

fn rewrite(account: &str, bytes: u64) -> Write<'_> {
    let write = creation(account, bytes, bytes);
    Write {
        old: Some(write.new),
        ..write
    }
}

/// Repeats a write until it is refused.
fn admitted(budget: &Budget, write: Write<'_>) -> usize {
    (0..10_000).take_while(|_| budget.admit(write).is_ok()).count()
}

#[test]
fn the_largest_cluster_fits_into_one_namespace_on_a_machine_of_8_gib() {
    let extent = Extent {
        bytes: 8600,
        objects: 60,
        values: 260,
    };
    let pod = extent.cost("Pod");
    assert!(pod.memory >= 21_000, "such a pod was measured at 21 kB");
    // The kernel keeps a part of the machine's memory.
    let budget = counted(7700);
    let _nodes = holding(&budget, "/registry/nodes/", 5000 * 30_000, 0);
    let _workloads = holding(&budget, "a", 160_000 * pod.memory, 0);
    assert!(admitted(&budget, creation("a", pod.memory, pod.stored)) > 1000);
}

#[test]
fn only_the_largest_account_is_refused_however_large_it_is() {
    for (memory, stored, refusal) in [
        (525, 0, Refusal::Memory),
        (5000, 0, Refusal::Memory),
        (0, 350, Refusal::Store),
    ] {
        let budget = counted(1000);
        budget.tick(Some(Space {
            used: stored * MIB,
            quota: 800 * MIB,
        }));
        let objects = holding(&budget, "a", memory * MIB, stored * MIB);
        assert_eq!(budget.admit(creation("a", 1, 1)), Err(refusal));
        assert_eq!(budget.admit(rewrite("a", MIB)), Ok(()));
        assert_eq!(budget.admit(creation("b", 20 * MIB, 20 * MIB)), Ok(()));
        drop(objects);
        assert_eq!(budget.admit(creation("a", 1, 1)), Ok(()));
    }
}

#[test]
fn a_small_account_is_not_blamed_for_a_full_store() {
    let budget = counted(1000);
    budget.tick(Some(Space {
        used: 50 * MIB,
        quota: 50 * MIB,
    }));
    let _objects = [
        holding(&budget, "small", 0, 900),
        holding(&budget, "large", 0, 40 * MIB),
    ];
    assert_eq!(budget.admit(creation("small", 1, 1)), Err(Refusal::StoreFull));
    assert_eq!(budget.admit(creation("large", 1, 1)), Err(Refusal::Store));
}

#[test]
fn a_server_with_less_memory_than_most_refuses_nothing_for_them_and_steps_aside() {
    for (replicas, admitted, is_outgrown) in [
        (&[100, 1000, 1000][..], Ok(()), true),
        (&[100, 1000], Ok(()), true),
        (&[100, 101, 101], Err(Refusal::Memory), false),
        (&[100, 100, 1000], Err(Refusal::Memory), false),
        (&[100], Err(Refusal::Memory), false),
    ] {
        let budget = counted(100);
        budget.set_replicas(replicas.iter().map(|memory| memory * MIB).collect());
        assert!(!budget.is_outgrown());
        let _objects = holding(&budget, "a", 90 * MIB, 0);
        let outcome = (budget.admit(creation("a", 1, 1)), budget.is_outgrown());
        assert_eq!(outcome, (admitted, is_outgrown), "{replicas:?}");
    }
}

#[test]
fn the_updates_of_a_full_account_add_only_a_little() {
    let budget = counted(1000);
    let _objects = holding(&budget, "a", 525 * MIB, 0);
    let update = Write {
        old: Some(Cost::default()),
        ..creation("a", MIB, 1)
    };
    assert_eq!(admitted(&budget, update), 2);
    (0..1000).for_each(|_| budget.tick(None));
    assert_eq!(budget.admit(update), Err(Refusal::Memory));
}

#[test]
fn writes_count_before_the_ledger_shows_them() {
    assert_eq!(admitted(&counted(1000), creation("a", MIB, 1)), 525);
    assert_eq!(admitted(&uncounted(1000), creation("a", MIB, 1)), 18);
}

#[test]
fn rewrites_leave_half_of_the_free_space_and_then_go_on_slowly() {
    let budget = counted(100_000);
    let space = |used| Space {
        used: used * MIB,
        quota: 200 * MIB,
    };
    budget.tick(Some(space(0)));
    assert_eq!(admitted(&budget, rewrite("a", MIB)), 100);
    budget.tick(Some(space(100)));
    assert_eq!(admitted(&budget, rewrite("a", MIB)), 1);
    assert_eq!(admitted(&budget, rewrite("b", MIB)), 50);
}

#[test]
fn large_rewrites_are_limited_without_a_quota_too() {
    let budget = counted(800);
    assert_eq!(admitted(&budget, rewrite("a", MIB)), 101);
    assert_eq!(budget.admit(rewrite("a", 1000)), Ok(()));
}

fn pod(memory: u64) -> Write<'static> {
    Write {
        resource: "pods",
        runs_pods: true,
        ..creation("a", memory, 1)
    }
}

#[test]
fn the_resource_that_fills_an_account_is_refused_before_its_pods() {
    for (reports, neighbour, pods) in [(525, 0, 65), (525, 65, 8), (5000, 0, 65)] {
        let budget = counted(1000);
        let _held =
            [("a", reports), ("b", neighbour)].map(|(name, mib)| holding(&budget, name, mib * MIB, 0));
        let secret = |memory| Write {
            resource: "secrets",
            ..creation("a", memory, 1)
        };
        assert_eq!(budget.admit(creation("a", 1, 1)), Err(Refusal::Memory));
        assert_eq!(budget.admit(secret(1)), Ok(()));
        assert_eq!(budget.admit(secret(reports * MIB / 30)), Err(Refusal::Memory));
        assert_eq!(admitted(&budget, pod(MIB)), pods);
        let filler = budget.filler("a", Refusal::Memory).expect("objects");
        assert_eq!((&*filler.resource, filler.percent), ("reports", 100));
    }
}

#[test]
fn a_workload_that_fills_its_account_is_told_so_while_it_still_grows() {
    let budget = counted(1000);
    let _objects = holding(&budget, "a", 520 * MIB, 0);
    let write = Write {
        runs_pods: true,
        ..creation("a", MIB, 1)
    };
    assert_eq!(admitted(&budget, write), 5);
    assert_eq!(budget.admit(write), Err(Refusal::Memory));
}

#[test]
fn new_pods_give_a_full_account_no_new_overdraft() {
    let budget = counted(1000);
    let _objects = holding(&budget, "a", 525 * MIB, 0);
    let update = Write {
        old: Some(Cost::default()),
        ..creation("a", MIB, 1)
    };
    admitted(&budget, update);
    assert_eq!(budget.admit(pod(1)), Ok(()));
    assert_eq!(budget.admit(update), Err(Refusal::Memory));
}

#[test]
fn a_custom_resource_pays_for_long_lists_only_in_its_metadata() {
    let items = vec![json!({"name": "a"}); 5000];
    let report = Cost::for_custom_resource(&json!({"metadata": {}, "packages": items}));
    let owned = Cost::for_custom_resource(&json!({"metadata": {"ownerReferences": items}}));
    assert_eq!(report.memory / report.stored, 2);
    assert!(owned.memory > 20 * owned.stored);
}
