"""The scenarios. Each step waits for the controllers and then compares the whole namespace."""

import datetime

SCENARIOS = []


def scenario(function):
    SCENARIOS.append(function)
    return function


def template(app="web", **spec):
    # Go escapes these characters in JSON, and kube-controller-manager compares revisions byte for byte.
    container = {"name": "c", "image": "v1", "command": ["sh", "-c", "a && b > c"]}
    container["ports"] = [{"name": "http", "containerPort": 8080}]
    return {"metadata": {"labels": {"app": app}}, "spec": {"containers": [container], **spec}}


def workload(app="web", **spec):
    return {"metadata": {"name": app}, "spec": {"selector": {"matchLabels": {"app": app}}, "template": template(app), **spec}}


def job(app="web", **spec):
    return {"metadata": {"name": app}, "spec": {"template": template(app, restartPolicy="Never"), **spec}}


def stateful(app="web", **spec):
    claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "resources": {"requests": {"storage": "1Gi"}}}
    body = workload(app, serviceName=app, volumeClaimTemplates=[{"metadata": {"name": "data"}, "spec": claim}], **spec)
    body["spec"]["template"]["spec"]["volumes"] = [{"name": "scratch", "emptyDir": {}}]
    return body


def service(name, app="web", **spec):
    return {"metadata": {"name": name}, "spec": {"selector": {"app": app}, "ports": [{"port": 80, "targetPort": "http"}], **spec}}


def budget(name, **spec):
    return {"metadata": {"name": name}, "spec": {"selector": {"matchLabels": {"app": "web"}}, **spec}}


def bare_pod(name, **spec):
    pod = template(**spec)
    pod["metadata"]["name"] = name
    return pod


def image(name):
    return {"spec": {"template": {"spec": {"containers": [{**template()["spec"]["containers"][0], "image": name}]}}}}


def change(s, resource, **spec):
    s.patch(resource, "web", {"spec": spec})


def life(s, resource, body):
    """Creates a workload, takes the common steps in a random order, and deletes it."""
    images = iter(["v2", "v1"])

    def recreate():
        current = s.clusters[0].request("GET", s.path(resource, "web"))
        s.delete(resource, "web", "Orphan")
        s.create(resource, {"metadata": body["metadata"], "spec": current["spec"]})

    steps = [recreate, s.delete_pod]
    # With a failed pod left over, upstream's Recreate strategy doesn't notice that the other pods are gone.
    if body["spec"].get("strategy") != {"type": "Recreate"}:
        steps.append(lambda: s.end_pod(1))
    if resource != "replicationcontrollers":
        steps += [lambda: s.patch(resource, "web", image(next(images)))] * 2
    if resource != "daemonsets":
        steps.append(lambda: change(s, resource, replicas=s.random.randint(2, 5)))
    s.random.shuffle(steps)
    s.create(resource, body)
    s.run()
    for step in steps:
        step()
        s.run()
    s.delete(resource, "web", s.random.choice(["Foreground", "Background"]))
    s.run()


@scenario
def deployment(s):
    strategy = {"rollingUpdate": {"maxSurge": s.random.choice([1, "50%"]), "maxUnavailable": s.random.choice([0, 1])}}
    life(s, "deployments", workload(replicas=2, strategy=strategy))


@scenario
def deployment_recreate(s):
    life(s, "deployments", workload(replicas=2, strategy={"type": "Recreate"}, revisionHistoryLimit=0))


@scenario
def deployment_stuck(s):
    s.create("deployments", workload(replicas=4))
    s.run()
    s.patch("deployments", "web", image("v2"))
    s.run(ready=False)
    change(s, "deployments", replicas=s.random.randint(6, 9))
    change(s, "deployments", paused=True)
    change(s, "deployments", paused=False)
    change(s, "deployments", progressDeadlineSeconds=1)


@scenario
def deployment_rollback(s):
    s.create("deployments", workload(replicas=1))
    s.patch("deployments", "web", {"metadata": {"annotations": {"note": "second"}}, **image("v2")})
    for revision in ("0", "3", "9"):
        s.run()
        s.patch("deployments", "web", {"metadata": {"annotations": {"deprecated.deployment.rollback.to": revision}}})


@scenario
def replicaset(s):
    s.create("pods", bare_pod("early"))
    s.create("replicasets", workload(replicas=3))
    s.run()
    s.patch("pods", "early", {"metadata": {"labels": {"app": "other"}}})
    s.run()
    s.end_pod(0)
    s.delete("replicasets", "web", "Orphan")
    s.create("replicasets", workload(replicas=1))
    s.run()


@scenario
def replication_controller(s):
    life(s, "replicationcontrollers", workload(replicas=2, selector={"app": "web"}))


@scenario
def statefulset(s):
    life(s, "statefulsets", stateful(replicas=2))


@scenario
def statefulset_parallel(s):
    policy = {"whenScaled": "Delete", "whenDeleted": "Delete"}
    ordinals = {"start": s.random.randint(0, 3)}
    life(s, "statefulsets", stateful(replicas=3, podManagementPolicy="Parallel", persistentVolumeClaimRetentionPolicy=policy, ordinals=ordinals))


@scenario
def statefulset_partition(s):
    s.create("statefulsets", stateful(replicas=2, updateStrategy={"rollingUpdate": {"partition": 1}}))
    s.run()
    s.patch("statefulsets", "web", image("v2"))
    s.run()
    s.delete("pods", "web-0")
    s.run()
    s.patch("pods", "web-0", {"metadata": {"labels": {"statefulset.kubernetes.io/pod-name": None}}})
    change(s, "statefulsets", updateStrategy={"type": "OnDelete", "rollingUpdate": None})
    s.delete("pods", "web-0")
    s.run()


@scenario
def statefulset_claims(s):
    s.create("statefulsets", stateful(replicas=4))
    s.run()
    s.create("configmaps", {"metadata": {"name": "other"}})
    for ordinal, fields in [(1, {}), (2, {"controller": True})]:
        owners = lambda cluster: {"metadata": {"ownerReferences": [s.owner(cluster, "configmaps", "other", **fields)]}}
        s.patch("persistentvolumeclaims", f"data-web-{ordinal}", owners)
    gone = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "unknown", "controller": True, "blockOwnerDeletion": True}
    gone["uid"] = "00000000-0000-0000-0000-000000000000"
    s.patch("persistentvolumeclaims", "data-web-3", {"metadata": {"ownerReferences": [gone], "finalizers": ["example.com/keep"]}})
    change(s, "statefulsets", persistentVolumeClaimRetentionPolicy={"whenDeleted": "Delete"})
    owners = lambda cluster: {"metadata": {"ownerReferences": [s.owner(cluster, "statefulsets", "web", controller=False)]}}
    s.patch("persistentvolumeclaims", "data-web-0", owners)
    change(s, "statefulsets", persistentVolumeClaimRetentionPolicy={"whenScaled": "Delete"})
    change(s, "statefulsets", replicas=2)
    s.run()
    s.delete("statefulsets", "web")
    s.run()


@scenario
def daemonset(s):
    life(s, "daemonsets", workload(updateStrategy={"rollingUpdate": {"maxUnavailable": "100%"}}))


@scenario
def daemonset_surge(s):
    body = workload(updateStrategy={"rollingUpdate": {"maxSurge": 2, "maxUnavailable": 0}})
    terms = [{"matchExpressions": [{"key": "odd", "operator": "In", "values": ["1"]}]}]
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
    body["spec"]["template"]["spec"]["affinity"] = {"nodeAffinity": required}
    life(s, "daemonsets", body)


@scenario
def job_retries(s):
    s.create("jobs", job(backoffLimit=2))
    s.run()
    s.delete_pod()
    s.run(rounds=1)
    for _ in range(2):
        s.replacement()
        s.run()
        s.end_pod(1)


@scenario
def job_completes(s):
    completions = s.random.randint(3, 4)
    s.create("jobs", job(completions=completions, parallelism=2, completionMode=s.random.choice(["Indexed", "NonIndexed"])))
    s.run()
    for suspend in (True, False):
        change(s, "jobs", suspend=suspend)
        s.run()
    for _ in range(completions):
        s.end_pod(0)
        s.run()
    change(s, "jobs", ttlSecondsAfterFinished=0)
    s.run()


@scenario
def job_queue(s):
    s.create("jobs", job(parallelism=3))
    s.run()
    s.end_pod(0)
    change(s, "jobs", parallelism=1)
    s.end_pod(1)
    s.end_pod(0)


@scenario
def job_policy(s):
    rule = lambda action, code: {"action": action, "onExitCodes": {"operator": "In", "values": [code]}}
    s.create("jobs", job(completions=3, parallelism=3, podFailurePolicy={"rules": [rule("Ignore", 2), rule("FailJob", 42)]}))
    s.run()
    s.end_pod(2)
    s.replacement()
    s.run()
    s.end_pod(42)
    s.run()


@scenario
def job_indexes(s):
    s.create("jobs", job(completions=2, parallelism=2, completionMode="Indexed", backoffLimitPerIndex=1))
    s.run()
    s.end_pod(0)
    s.delete_pod()
    s.replacement()
    s.run()
    s.end_pod(1)


@scenario
def job_success_policy(s):
    s.create("jobs", job(completions=3, parallelism=3, completionMode="Indexed", successPolicy={"rules": [{"succeededCount": 1}]}))
    s.run()
    s.end_pod(0)
    s.run()


@scenario
def job_deadline(s):
    s.create("jobs", job(completions=2, parallelism=2))
    s.run()
    change(s, "jobs", activeDeadlineSeconds=1)
    s.run()


@scenario
def job_unscheduled(s):
    s.create("jobs", job(podReplacementPolicy="Failed", backoffLimit=0))
    for cluster in s.clusters:
        cluster.request("DELETE", s.path("pods", s.live(cluster)[0]["metadata"]["name"]))
    # The pod garbage collector runs every 20 seconds.
    s.wait("the pod to go", lambda snapshot: not snapshot["pods"])
    s.compare("the pod is collected")


@scenario
def job_ownership(s):
    body = job(completions=2, parallelism=2, manualSelector=True, selector={"matchLabels": {"app": "web"}})
    s.create("pods", bare_pod("early", restartPolicy="Never"))
    s.create("jobs", body)
    s.run()
    s.patch("pods", "early", {"metadata": {"labels": None}})
    s.run()
    s.delete("jobs", "web", "Orphan")
    s.create("jobs", body)
    s.delete("jobs", "web", "Foreground")
    s.run()


@scenario
def cronjob(s):
    # The schedule was last due hours ago, and isn't due again during the scenario.
    time = datetime.datetime.now(datetime.timezone.utc)
    days_ago = {"status": {"lastScheduleTime": (time - datetime.timedelta(days=3)).strftime("%Y-%m-%dT%H:%M:%SZ")}}
    due = lambda hours: f"0 {(time.hour - hours) % 24} * * *"
    spec = {"schedule": due(9), "timeZone": "Etc/UTC", "suspend": True, "jobTemplate": {"spec": job()["spec"]}}
    s.create("cronjobs", {"metadata": {"name": "web"}, "spec": spec})
    s.patch("cronjobs", "web/status", days_ago)
    change(s, "cronjobs", suspend=False)
    s.run()
    change(s, "cronjobs", schedule=due(7), suspend=True)
    change(s, "cronjobs", suspend=False, concurrencyPolicy="Forbid")
    change(s, "cronjobs", concurrencyPolicy="Replace")
    s.run()
    s.end_pod(0)
    change(s, "cronjobs", successfulJobsHistoryLimit=0)
    s.run()


@scenario
def endpoints(s):
    s.create("services", service("named", trafficDistribution="PreferClose"))
    s.create("services", service("headless", clusterIP="None", ports=[], publishNotReadyAddresses=True))
    s.create("services", service("unknown", ports=[{"port": 80, "targetPort": "none"}]))
    s.create("pods", bare_pod("a", hostname="a", subdomain="headless"))
    s.run()
    s.create("pods", bare_pod("b"))
    s.run(ready=False)
    s.delete("pods", "a")
    s.run()
    s.patch("services", "named", {"metadata": {"labels": {"team": "a"}}, "spec": {"ports": [{"port": 81}]}})
    s.create("pods", bare_pod("c"))
    s.run()
    s.end_pod(0, lambda _: "c")
    s.delete("services", "named")


@scenario
def topology(s):
    body = service("web")
    body["metadata"]["annotations"] = {"service.kubernetes.io/topology-mode": "Auto"}
    s.create("replicasets", workload(replicas=2))
    s.run()
    s.create("services", body)
    for replicas in (3, 4):
        change(s, "replicasets", replicas=replicas)
        s.run()


@scenario
def mirroring(s):
    s.create("services", service("manual", selector=None))
    subset = {"addresses": [{"ip": "10.8.0.1"}], "notReadyAddresses": [{"ip": "10.8.0.2"}], "ports": [{"port": 80}]}
    s.create("endpoints", {"metadata": {"name": "manual", "labels": {"a": "b"}, "annotations": {"c": "d"}}, "subsets": [subset]})
    s.patch("endpoints", "manual", {"metadata": {"annotations": {"c": "e"}}})
    s.patch("endpoints", "manual", {"subsets": []})
    s.delete("endpoints", "manual")


def disruption(s, **spec):
    s.create("poddisruptionbudgets", budget("web", **spec))
    s.create("deployments", workload(replicas=s.random.randint(2, 3)))
    s.run()
    s.patch("deployments", "web", image("v2"))
    s.run(ready=False)
    s.create("pods", bare_pod("alone"))
    s.create("jobs", job())
    s.run()


@scenario
def budget_of_unavailable(s):
    disruption(s, maxUnavailable=s.random.choice([1, "40%"]))


@scenario
def budget_of_available(s):
    disruption(s, minAvailable=s.random.choice([2, "50%"]))


@scenario
def budget_without_limit(s):
    disruption(s)


@scenario
def quota(s):
    hard = {"pods": "2", "count/replicasets.apps": "3", "configmaps": "5", "services": "1", "requests.storage": "1Gi"}
    s.create("resourcequotas", {"metadata": {"name": "all"}, "spec": {"hard": hard}})
    for scope in ("Terminating", "NotTerminating"):
        s.create("resourcequotas", {"metadata": {"name": scope.lower()}, "spec": {"hard": {"pods": "9"}, "scopes": [scope]}})
    s.create("replicasets", workload(replicas=2))
    s.run()
    s.patch("pods", s.any_pod(), {"spec": {"activeDeadlineSeconds": 900}})
    change(s, "replicasets", replicas=3)
    change(s, "replicasets", replicas=2)
    s.delete("replicasets", "web")
    s.run()


@scenario
def garbage(s):
    for name, owners in {"a": "", "b": "", "c": "ab", "d": "c", "e": "d"}.items():
        def body(cluster):
            references = [s.owner(cluster, "configmaps", owner, blockOwnerDeletion=True) for owner in owners]
            finalizers = ["example.com/keep"] if name == "e" else []
            return {"metadata": {"name": name, "ownerReferences": references, "finalizers": finalizers}}

        s.create("configmaps", body)
    s.delete("configmaps", "a", s.random.choice(["Foreground", "Background", "Orphan"]))
    s.delete("configmaps", "b", "Foreground")
    s.patch("configmaps", "e", {"metadata": {"finalizers": None}})
