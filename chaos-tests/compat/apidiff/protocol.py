"""What is the same for all kinds: discovery, options of requests, lists, watches and media types."""
import itertools
import json
import urllib.parse
from collections.abc import Callable

from .client import APPLY, JSON, JSON_PATCH, MERGE, STRATEGIC, Headers, Json, Request, Response
from .run import Run, View
from .schema import load_cases, load_objects, prefix

CASES = load_cases("protocol")
AGGREGATED = {"Accept": "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"}


def compare_discovery(run: Run) -> None:
    seen: set[str] = set()

    def compare_entries(
        category: str, path: str, entries: Callable[[Json], Json], headers: Headers | None = None
    ) -> None:
        expected, actual = (
            entries(response.body) if response.ok else {}
            for response in run.both("GET", path, headers=headers or {})
        )
        for name in sorted(expected.keys() - seen):
            run.record(
                "(discovery)",
                category,
                name,
                [Response(200, expected[name]), Response(200, actual.get(name))],
            )
        seen.update(expected)

    for path in ("/api", "/apis"):
        compare_entries(
            "discovery",
            path,
            lambda body: {
                f"{group['metadata'].get('name')} {version['version']} {entry['resource']}": entry
                for group in body["items"]
                for version in group["versions"]
                for entry in version.get("resources", [])
            },
            headers=AGGREGATED,
        )
    compare_entries("discovery", "/apis", lambda body: {group["name"]: group for group in body["groups"]})
    for path in sorted({prefix(entry["apiVersion"]) for entry in load_objects()}):
        compare_entries(
            "discovery", path, lambda body: {f"{path}/{entry['name']}": entry for entry in body["resources"]}
        )
        compare_entries(
            "OpenAPI", "/openapi/v3" + path, lambda body: _without_descriptions(body["components"]["schemas"])
        )


def _without_descriptions(tree: Json) -> Json:
    if not isinstance(tree, dict):
        return tree
    if len(tree.get("allOf", [])) == 1 and isinstance(tree["allOf"], list):  # two ways to write one reference
        tree = {key: value for key, value in tree.items() if key != "allOf"} | tree["allOf"][0]
    return {
        key: _without_descriptions(value)
        for key, value in tree.items()
        if not (key == "description" and isinstance(value, str))
    }


def compare_requests(run: Run) -> None:
    namespace = run.new_namespace()
    config_maps = f"/api/v1/namespaces/{namespace}/configmaps"
    for index, name in enumerate("abcde"):
        labels = {"rank": str(index)} | ({"app": "web"} if index % 2 else {})
        created = run.both(
            "POST",
            config_maps,
            {
                "metadata": {"name": name, "labels": labels},
                "data": {"key": name * (200_000 if name == "e" else 1)},
            },
        )
        if name == "b":
            versions = [response.body["metadata"]["resourceVersion"] for response in created]
    run.both("PATCH", config_maps + "/b", {"metadata": {"labels": {"app": None}}}, MERGE)
    run.both("DELETE", config_maps + "/c")
    _compare_lists(run, config_maps, versions)
    _compare_media_types(run, config_maps)
    _compare_writes(run, config_maps)
    _compare_patches(run, f"/apis/apps/v1/namespaces/{namespace}/deployments")


def _compare_lists(run: Run, config_maps: str, versions: list[str]) -> None:
    def get(category: str, query: str, view: View, headers: Headers | None = None) -> None:
        paths = [
            f"{config_maps}?{urllib.parse.quote(query.replace('OLD', version), safe='=&')}"
            for version in versions
        ]
        run.compare(
            "(protocol)",
            category,
            f"{query} {headers or ''}",
            [Request("GET", path, headers=headers or {}) for path in paths],
            view=view,
        )

    for parts in itertools.product(*CASES["list options"]):
        get("list", "&".join(filter(None, parts)), _names)
    get("list", "limit=1", lambda response: sorted(response.body["items"][0]))
    for query in CASES["lists"]:
        get("list", query, _names)
    for option in ("labelSelector", "fieldSelector"):
        for selector in CASES[option]:
            get("selector syntax", f"{option}={selector}", _names)
    tokens = [response.body["metadata"]["continue"] for response in run.both("GET", config_maps + "?limit=1")]
    for query in ("", "&limit=2", "&resourceVersion=0", "&resourceVersion=1", "&labelSelector=app"):
        run.compare(
            "(protocol)",
            "list",
            "continued" + query,
            [Request("GET", f"{config_maps}?continue={token}{query}") for token in tokens],
            view=_names,
        )
    for query in CASES["watches"]:
        get("watch", "watch=1&timeoutSeconds=1&" + query, _events)
    for accept in CASES["watched as"]:
        get("watch", "watch=1&timeoutSeconds=1&" + CASES["watches"][0], _events, headers={"Accept": accept})


def _names(response: Response) -> Json:
    return response.body["metadata"] | {
        "names": " ".join(item["metadata"]["name"] for item in response.body["items"])
    }


def _events(response: Response) -> Json:
    if isinstance(response.body, bytes):
        return response.headers.get("content-type")
    events = [
        (event["type"], event["object"])
        for event in (response.body if isinstance(response.body, list) else [response.body])
    ]
    # When ordinary bookmarks come, and the order of the initial events, is up to the server.
    return sorted(
        f"{change} {entry.get('kind')} {entry['metadata'].get('name')} {entry['metadata'].get('annotations')}"
        for change, entry in events
        if change != "BOOKMARK" or entry["metadata"].get("annotations")
    )


def _compare_media_types(run: Run, config_maps: str) -> None:
    def encoding_of(response: Response) -> Json:
        body = response.body if isinstance(response.body, dict) else {}
        return {
            "type": response.headers.get("content-type", "").split(";")[0],
            "encoding": response.headers.get("content-encoding"),
            "kind": body.get("kind"),
            "apiVersion": body.get("apiVersion"),
        }

    for name, path in {
        "object": config_maps + "/a",
        "list": config_maps,
        "custom": "/apis/apidiff.test/v1/widgets",
        "discovery": "/apis",
    }.items():
        for headers in [{"Accept": accept} for accept in CASES["accept"]] + [{"Accept-Encoding": "gzip"}]:
            run.compare(
                "(protocol)",
                "media type",
                f"{name} {headers}",
                Request("GET", path, headers=headers),
                view=encoding_of,
            )
    for line in CASES["paths"]:
        method, path = line.split()
        run.compare(
            "(protocol)",
            "path",
            line,
            Request(
                method,
                path.replace("MAPS", config_maps),
                headers={"Accept": "*/*", "Accept-Encoding": "gzip"},
            ),
            view=encoding_of,
        )


def _compare_writes(run: Run, config_maps: str) -> None:
    def named(name: str) -> Json:
        return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}

    for query in CASES["write options"]:
        for method, path, body, media_type in [
            ("POST", "", named("new"), JSON),
            ("PUT", "/a", named("a"), JSON),
            ("PATCH", "/a", {"misspelt": 1}, MERGE),
            ("PATCH", "/a", named("a"), APPLY),
            ("DELETE", "/a", None, JSON),
        ]:
            run.compare(
                "(protocol)",
                "write option",
                f"{method} {media_type} {query}",
                Request(method, f"{config_maps}{path}?dryRun=All&{query}", body, media_type),
            )
    for media_type, bodies in CASES["bodies"].items():
        for body, mode in itertools.product(bodies, ("Warn", "Strict")):
            request = Request(
                "POST", f"{config_maps}?dryRun=All&fieldValidation={mode}", body.encode(), media_type
            )
            run.compare("(protocol)", "body", f"{media_type} {mode} {body}", request)


def _compare_patches(run: Run, deployments: str) -> None:
    run.both("POST", deployments, CASES["patched"])
    path = deployments + "/patched?dryRun=All"
    known = run.compare("(protocol)", "patch directive", "unchanged", Request("PATCH", path, {}, MERGE))
    pod_patches = [{"spec": {"template": {"spec": patch}}} for patch in CASES["strategic patches of the pod"]]
    for media_type, patches in [
        (STRATEGIC, CASES["strategic patches"] + pod_patches),
        (JSON_PATCH, CASES["JSON patches"]),
    ]:
        for patch in patches:
            run.compare(
                "(protocol)",
                "patch directive",
                json.dumps(patch),
                Request("PATCH", path, patch, media_type),
                known=known,
            )
