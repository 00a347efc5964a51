"""A client of one API server, with a watched copy of the objects that the scenarios look at."""

import base64
import http.client
import json
import pathlib
import ssl
import tempfile
import threading
import time
import urllib.parse

import yaml

RESOURCES = {
    "api/v1": "pods services endpoints persistentvolumeclaims resourcequotas replicationcontrollers configmaps events",
    "apis/apps/v1": "deployments replicasets statefulsets daemonsets controllerrevisions",
    "apis/batch/v1": "jobs cronjobs",
    "apis/discovery.k8s.io/v1": "endpointslices",
    "apis/policy/v1": "poddisruptionbudgets",
}
ROOTS = {resource: root for root, names in RESOURCES.items() for resource in names.split()}


class Refused(Exception):
    def __init__(self, code, message):
        super().__init__(f"{code}: {message}")
        self.code = code


class Cluster:
    def __init__(self, kubeconfig):
        """Uses the first cluster and the first user of the kubeconfig. The user needs a client certificate."""
        path = pathlib.Path(kubeconfig)
        config = yaml.safe_load(path.read_text())
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]

        def pem(entry, key):
            if key in entry:
                return (path.parent / entry[key]).read_text()
            return base64.b64decode(entry[key + "-data"]).decode()

        self.address = urllib.parse.urlsplit(cluster["server"]).netloc
        self.tls = ssl.create_default_context(cadata=pem(cluster, "certificate-authority"))
        with tempfile.NamedTemporaryFile("w") as identity:
            identity.write(pem(user, "client-certificate") + pem(user, "client-key"))
            identity.flush()
            self.tls.load_cert_chain(identity.name)
        self.local = threading.local()
        self.lock = threading.Lock()
        self.objects = {}  # namespace -> resource -> name -> object
        self.changed = {}  # namespace -> the time of its last change
        self.appeared = {}  # uid -> the time at which the object was first seen
        for resource in ROOTS:
            threading.Thread(target=self.watch, args=[resource], daemon=True).start()

    def connect(self):
        return http.client.HTTPSConnection(self.address, context=self.tls)

    def request(self, method, path, body=None):
        if not hasattr(self.local, "connection"):
            self.local.connection = self.connect()
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        self.local.connection.request(method, path, body and json.dumps(body), {"Content-Type": kind})
        response = self.local.connection.getresponse()
        answer = json.load(response)
        if response.status >= 400:
            raise Refused(response.status, f"{method} {path}: {answer.get('message')}")
        return answer

    def watch(self, resource):
        connection = self.connect()
        connection.request("GET", f"/{ROOTS[resource]}/{resource}?watch=true&timeoutSeconds=3600")
        for line in connection.getresponse():
            event = json.loads(line)
            meta = event["object"]["metadata"]
            with self.lock:
                objects = self.objects.setdefault(meta["namespace"], {}).setdefault(resource, {})
                objects[meta["name"]] = event["object"]
                if event["type"] == "DELETED":
                    del objects[meta["name"]]
                self.appeared.setdefault(meta["uid"], time.monotonic())
                if resource != "events":
                    self.changed[meta["namespace"]] = time.monotonic()

    def snapshot(self, namespace):
        with self.lock:
            objects = self.objects.get(namespace, {})
            return {resource: list(objects.get(resource, {}).values()) for resource in ROOTS}

    def add_nodes(self):
        """Adds three ready nodes without an agent."""
        for number in (1, 2, 3):
            name = f"n{number}"
            labels = {"topology.kubernetes.io/zone": f"z{number}", "odd": str(number % 2)}
            try:
                self.request("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}})
            except Refused as error:
                if error.code != 409:
                    raise
            ready = {"status": {"allocatable": {"cpu": "2"}, "conditions": [{"type": "Ready", "status": "True"}]}}
            self.request("PATCH", f"/api/v1/nodes/{name}/status", ready)
            self.request("PATCH", f"/api/v1/nodes/{name}", {"spec": {"taints": None}})
