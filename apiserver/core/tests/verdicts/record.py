#!/usr/bin/env python3
"""usage: record.py KUBECONFIG FILE... [--all]

Sends the cases that have no verdict (or all cases) to a kube-apiserver, and writes its verdicts into the files. See README.md.
"""
import base64, copy, http.client, json, pathlib, re, ssl, sys, tempfile, time, urllib.parse

import yaml


class Loader(yaml.SafeLoader):
    """Keeps times as strings, as Kubernetes does."""


Loader.add_constructor("tag:yaml.org,2002:timestamp", Loader.construct_yaml_str)


class Server:
    """A connection to the first cluster of a kubeconfig, with the client certificate of its first user."""

    def __init__(self, kubeconfig):
        config = yaml.safe_load(kubeconfig.read_text())
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        with tempfile.TemporaryDirectory() as folder:

            def file(section, key):
                if key in section:
                    return kubeconfig.parent / section[key]
                path = pathlib.Path(folder, key)
                path.write_bytes(base64.b64decode(section[key + "-data"]))
                return path

            tls = ssl.create_default_context(cafile=file(cluster, "certificate-authority"))
            tls.load_cert_chain(file(user, "client-certificate"), file(user, "client-key"))
        self.connection = http.client.HTTPSConnection(urllib.parse.urlsplit(cluster["server"]).netloc, context=tls)

    def send(self, method, path, body=None):
        """Returns the status code, the body and the warnings."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        self.connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": kind})
        response = self.connection.getresponse()
        text = response.read()
        warnings = [re.sub(r"\\(.)", r"\1", header[7:-1]) for header in response.headers.get_all("Warning", [])]
        return response.status, json.loads(text) if text.startswith(b"{") else {}, warnings

    def wait(self, what, probe):
        deadline = time.monotonic() + 30
        while not (found := probe()):
            if time.monotonic() > deadline:
                sys.exit(f"failed to wait for {what}")
            time.sleep(0.05)
        return found

    def collection(self, obj, namespace):
        """Returns the path at which `obj` is created."""
        root = ("/apis/" if "/" in obj["apiVersion"] else "/api/") + obj["apiVersion"]
        served = lambda: [r for r in self.send("GET", root)[1].get("resources", []) if r["kind"] == obj["kind"] and "/" not in r["name"]]
        resource = self.wait(obj["kind"], served)[0]
        return root + (f"/namespaces/{namespace}/" if resource["namespaced"] else "/") + resource["name"]

    def remove(self, path):
        """Deletes an object without the help of controllers."""
        code, left, _ = self.send("DELETE", path + "?gracePeriodSeconds=0&propagationPolicy=Background")
        if left.get("kind") == "Namespace":
            self.send("PUT", path + "/finalize", {**left, "spec": {}})
        if code != 404 and left.get("metadata", {}).get("finalizers"):
            self.send("PATCH", path, {"metadata": {"finalizers": None}})
        self.wait(f"the deletion of {path}", lambda: self.send("GET", path)[0] == 404)


def segments(group, path):
    first, *rest = path.split(".")
    return group.get("paths", {}).get(first, first).split(".") + rest


def changed(parent, path, value):
    """Returns `parent` with the value at `path` set, or removed if `value` is None."""
    if not path:
        return value
    first, *rest = path
    removes = not rest and value is None
    if isinstance(parent, list):
        index = int(first)
        parent += [None] * (index + 1 - len(parent))
        parent[index : index + 1] = [] if removes else [changed(parent[index], rest, value)]
    elif removes:
        (parent or {}).pop(first, None)
    else:
        parent = parent or {}
        parent[first] = changed(parent.get(first), rest, value)
    return parent


def read(value, path):
    for segment in path:
        value = dict(enumerate(value)).get(int(segment)) if isinstance(value, list) else (value or {}).get(segment)
    return value


def verdict(server, group, collection, case):
    steps, _, shown = case.partition(" show ")
    steps = steps.split(" then ")
    if not steps[0].startswith("create "):
        steps.insert(0, "create {}")
    obj, path = copy.deepcopy(group["object"]), None
    try:
        for i, step in enumerate(steps):
            verb, changes = step.split(" ", 1)
            for field, value in sorted(yaml.load(changes, Loader).items()):
                obj = changed(obj, segments(group, field), value)
            query = "?dryRun=All" if i + 1 == len(steps) else ""
            if verb == "create":
                code, obj, warnings = server.send("POST", collection + query, obj)
            else:
                code, obj, warnings = server.send("PUT", path + ("" if verb == "update" else "/" + verb) + query, obj)
            if not query and code >= 300:
                print(f"failed to prepare {case}: {obj.get('message')}", file=sys.stderr)
                return None
            if not query:
                path = f"{collection}/{obj['metadata']['name']}"
    finally:
        if path:
            server.remove(path)
    if code >= 300:
        causes = obj.get("details", {}).get("causes", []) if code == 422 else []
        return ", ".join(sorted({f"{c.get('reason', '').replace('FieldValue', '')} {c.get('field', '')}" for c in causes})) or str(code)
    if not shown:
        return "accepted"
    values = [sorted(set(warnings)) if field == "warnings" else read(obj, segments(group, field)) for field in shown.split(", ")]
    return "accepted " + json.dumps(values, separators=(",", ":"), sort_keys=True, ensure_ascii=False)


def record(server, file, everything):
    namespace = "verdicts-" + file.stem
    server.send("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    server.send("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts", {"metadata": {"name": "default"}})
    lines, at = file.read_text().split("\n"), 0
    for group in yaml.load("\n".join(lines), Loader):
        cases = [line for line in group["cases"].split("\n") if line and not line.startswith("#")]
        collection = definition = None
        for line in cases:
            at = next(i for i in range(at, len(lines)) if lines[i].strip() == line.strip()) + 1
            if " => " in line and not everything:
                continue
            if "definition" in group and not definition:
                definitions = server.collection(group["definition"], "")
                code, answer, _ = server.send("POST", definitions, group["definition"])
                if code >= 300:
                    sys.exit(f"failed to create the definition: {answer.get('message')}")
                definition = f"{definitions}/{answer['metadata']['name']}"
            collection = collection or server.collection(group["object"], namespace)
            case = line.partition(" => ")[0]
            if answer := verdict(server, group, collection, case):
                lines[at - 1] = lines[at - 1].replace(line, f"{case} => {answer}")
        if definition:
            server.remove(definition)
        file.write_text("\n".join(lines))


if __name__ == "__main__":
    arguments = [pathlib.Path(argument) for argument in sys.argv[1:] if argument != "--all"]
    if len(arguments) < 2:
        sys.exit(__doc__)
    connected = Server(arguments[0])
    for case_file in arguments[1:]:
        record(connected, case_file, "--all" in sys.argv)
