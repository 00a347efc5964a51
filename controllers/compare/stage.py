"""Takes each step of a scenario in one namespace of every cluster, plays scheduler and kubelet, and compares."""

import datetime
import itertools
import time

from cluster import ROOTS, Refused
from masking import differences, mask, masked, order

# The controllers are taken to be done when nothing has changed for this many seconds. Upstream batches for one second.
QUIET = 1.6
# A difference counts if it lasts this many seconds.
PATIENCE = 12


def now():
    return datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")


def is_live(pod):
    return pod["status"]["phase"] in ("Pending", "Running") and "deletionTimestamp" not in pod["metadata"]


class Stage:
    def __init__(self, clusters, namespace, random):
        self.clusters, self.namespace, self.random = clusters, namespace, random
        self.hashes = {cluster: {} for cluster in clusters}
        self.addresses = (f"10.9.{number // 200}.{number % 200 + 1}" for number in itertools.count())
        self.found = {}  # difference -> the step after which it first appeared
        self.comparisons = self.alike = 0
        for cluster in clusters:
            cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        # The controllers have created the ServiceAccount by the time that they have published the CA.
        self.wait("the root CA", lambda snapshot: snapshot["configmaps"])
        self.settle()

    def path(self, resource, name=""):
        return f"/{ROOTS[resource]}/namespaces/{self.namespace}/{resource}/{name}".rstrip("/")

    def each(self, step, method, resource, name, body):
        """Sends a request to every cluster. `name` and `body` may be functions of the cluster."""
        for cluster in self.clusters:
            value = lambda given: given(cluster) if callable(given) else given
            cluster.request(method, self.path(resource, value(name)), value(body))
        self.compare(step)

    def create(self, resource, body):
        self.each(f"create {resource}", "POST", resource, "", body)

    def patch(self, resource, name, body):
        self.each(f"patch {resource} {'' if callable(body) else body}", "PATCH", resource, name, body)

    def delete(self, resource, name, policy="Background"):
        self.each(f"delete {resource} {policy}", "DELETE", resource, name, {"propagationPolicy": policy})

    def owner(self, cluster, resource, name, **fields):
        found = cluster.request("GET", self.path(resource, name))
        return {"apiVersion": found["apiVersion"], "kind": found["kind"], "name": name, "uid": found["metadata"]["uid"], **fields}

    def live(self, cluster):
        """The pods that have neither ended nor been deleted, in an order that is the same in all clusters."""
        pods = filter(is_live, cluster.snapshot(self.namespace)["pods"])
        return sorted(pods, key=lambda pod: order(mask(pod, self.hashes[cluster], "pods")))

    def any_pod(self):
        """Returns a function that names the same live pod in each cluster."""
        share = self.random.random()

        def name(cluster):
            pods = self.live(cluster)
            return pods[int(share * len(pods))]["metadata"]["name"]

        return name

    def end_pod(self, code, name=None):
        """Lets a pod exit with this code."""
        name = name or self.any_pod()
        container = {"name": "c", "image": "i", "imageID": "", "ready": False, "restartCount": 0}
        container["state"] = {"terminated": {"exitCode": code, "finishedAt": now()}}
        status = {"phase": "Failed" if code else "Succeeded", "containerStatuses": [container]}
        status["conditions"] = [{"type": "Ready", "status": "False", "lastTransitionTime": now()}]
        self.ended = time.monotonic()
        self.each(f"exit {code}", "PATCH", "pods", lambda cluster: name(cluster) + "/status", {"status": status})

    def delete_pod(self):
        self.ended = time.monotonic()
        self.delete("pods", self.any_pod())

    def replacement(self):
        """Waits for a pod that is newer than the last exit or deletion, and compares how long that took."""
        def seen(cluster):
            times = (cluster.appeared[pod["metadata"]["uid"]] for pod in self.live(cluster))
            return min((at - self.ended for at in times if at > self.ended), default=None)

        while None in (delays := [seen(cluster) for cluster in self.clusters]) and time.monotonic() < self.ended + 60:
            time.sleep(0.3)
        if None in delays or max(delays) - min(delays) > 4:
            self.found[f"seconds until the replacement: {delays}"] = "replacement"
        self.compare("replacement")

    def run(self, rounds=30, ready=True):
        """Starts new pods and removes deleted ones, round by round, until there are none."""
        for _ in range(rounds):
            pods = [(cluster, pod) for cluster in self.clusters for pod in cluster.snapshot(self.namespace)["pods"]]
            # Removals and starts take turns, so that the controllers don't see them in an arbitrary order.
            leaving = [(cluster, pod) for cluster, pod in pods if pod["metadata"].get("deletionGracePeriodSeconds")]
            new = [(cluster, pod) for cluster, pod in pods if is_live(pod) and pod["status"]["phase"] == "Pending"]
            if not leaving and not new:
                return
            for cluster, pod in leaving or new:
                try:
                    self.remove(cluster, pod) if leaving else self.start(cluster, pod, ready)
                except Refused as error:
                    if error.code not in (404, 409):
                        raise
            self.compare("pods go" if leaving else "pods start")

    def remove(self, cluster, pod):
        path = self.path("pods", pod["metadata"]["name"])
        if pod["status"]["phase"] in ("Pending", "Running"):
            cluster.request("PATCH", path + "/status", {"status": {"phase": "Failed", "conditions": []}})
        cluster.request("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}})

    def start(self, cluster, pod, ready):
        name = pod["metadata"]["name"]
        path, node = self.path("pods", name), "n1"
        if affinity := pod["spec"].get("affinity"):
            terms = affinity["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"]
            node = terms[0]["matchFields"][0]["values"][0]
        cluster.request("POST", path + "/binding", {"metadata": {"name": name}, "target": {"kind": "Node", "name": node}})
        address = next(self.addresses)
        conditions = [{"type": "Ready", "status": str(ready), "lastTransitionTime": now()}]
        status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": conditions}
        cluster.request("PATCH", path + "/status", {"status": status})

    def wait(self, what, holds):
        deadline = time.monotonic() + 90
        while not all(holds(cluster.snapshot(self.namespace)) for cluster in self.clusters):
            if time.monotonic() > deadline:
                raise TimeoutError(f"waited too long for {what}")
            time.sleep(0.3)

    def settle(self):
        began = time.monotonic()
        while time.monotonic() < began + PATIENCE:
            last = max(began, *(cluster.changed.get(self.namespace, 0) for cluster in self.clusters))
            left = last + QUIET - time.monotonic()
            if left <= 0:
                return
            time.sleep(left)

    def compare(self, step):
        deadline = time.monotonic() + PATIENCE
        while True:
            self.settle()
            sides = [masked(cluster.snapshot(self.namespace), self.hashes[cluster]) for cluster in self.clusters]
            new = differences(sides[0], sides[-1]) - self.found.keys()
            if not new or time.monotonic() > deadline:
                break
        self.comparisons += 1
        self.alike += not new
        self.found.update(dict.fromkeys(new, f"{self.comparisons}: {step}"))
