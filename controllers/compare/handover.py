"""Checks that one set of controllers takes over another's workloads without replacing anything."""

from scenarios import image, job, service, stateful, workload

KEPT = ("pods", "replicasets", "controllerrevisions", "endpointslices", "persistentvolumeclaims", "jobs")


def handover(s):
    """Returns the objects that appeared or disappeared when the user swapped the controllers."""
    bodies = {"deployments": workload("web", replicas=2), "statefulsets": stateful("db", replicas=2), "daemonsets": workload("agent")}
    s.create("services", service("web"))
    s.create("jobs", job("sum", completions=2, parallelism=2, completionMode="Indexed"))
    for resource, body in bodies.items():
        s.create(resource, body)
    s.run()
    for resource, body in bodies.items():
        s.patch(resource, body["metadata"]["name"], image("v2"))
    s.run()

    def existing():
        snapshot = s.clusters[0].snapshot(s.namespace)
        metas = ((resource, item["metadata"]) for resource in KEPT for item in snapshot[resource])
        return {f"{resource} {meta['name']} {meta['uid']}" for resource, meta in metas if "deletionTimestamp" not in meta}

    before = existing()
    input("Stop the controllers, start the other ones, and press Enter.\n")
    # A change of the spec shows when the new controllers have looked at each workload.
    for resource, body in bodies.items():
        s.patch(resource, body["metadata"]["name"], {"spec": {"revisionHistoryLimit": 9}})
        is_observed = lambda item: item["status"]["observedGeneration"] == item["metadata"]["generation"]
        s.wait(resource, lambda snapshot: all(map(is_observed, snapshot[resource])))
    s.settle()
    after = existing()
    print(f"{len(before & after)} of {len(before)} objects were kept")
    return [f"gone: {line}" for line in sorted(before - after)] + [f"new: {line}" for line in sorted(after - before)]
