"""Compares the values and estimated costs of CEL expressions, and the schemas of custom resources."""
import itertools
import random
import re

from .client import Json, Request, Response
from .run import Run, wait
from .schema import load_cases

CASES = load_cases("expressions")
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
POLICIES = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"
BINDINGS = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings"
BATCH = 20


def compare_values(run: Run) -> None:
    """An admission policy refuses a ConfigMap and tells the value of the expression in its message."""
    generator = run.random("expressions")
    forms = [form for entry in CASES["grammar"].values() for form in entry["forms"]]
    generated = [
        _expand(form, generator, depth=turn % 2)
        for turn in range(round(6 * min(run.scale, 5)))
        for form in forms
    ]
    namespace = run.new_namespace()
    compiled = []
    for text in dict.fromkeys(CASES["expressions"] + generated):
        responses = run.both("POST", POLICIES + "?dryRun=All", _policy("trial", [text]))
        if all(response.ok for response in responses):
            compiled.append(text)
        else:
            run.record("(CEL)", "CEL expression", text, responses)
    batches = {
        f"{namespace}-{start}": compiled[start : start + BATCH] for start in range(0, len(compiled), BATCH)
    }
    for name, texts in batches.items():
        run.both("POST", POLICIES, _policy(name, texts))
        run.both(
            "POST",
            BINDINGS,
            {"metadata": {"name": name}, "spec": {"policyName": name, "validationActions": ["Deny"]}},
        )

    def evaluate(name: str, index: int) -> list[Response]:
        return run.both(
            "POST",
            f"/api/v1/namespaces/{namespace}/configmaps?dryRun=All",
            {"metadata": {"name": name}, "data": {"case": str(index)}},
        )

    for name, texts in batches.items():
        wait(lambda: not any(response.ok for response in evaluate(name, 0)), seconds=120)
        for index, text in enumerate(texts):
            results = [
                Response(
                    response.code and 200, response.body.get("message", "").partition("denied request: ")[2]
                )
                for response in evaluate(name, index)
            ]
            run.record("(CEL)", "CEL expression", text, results)
    for name, collection in itertools.product(batches, (BINDINGS, POLICIES)):
        run.both("DELETE", f"{collection}/{name}")


def _expand(form: str, generator: random.Random, depth: int) -> str:
    def replacement(match: re.Match[str]) -> str:
        entry = CASES["grammar"][match[1]]
        if depth and entry["forms"] and generator.random() < 0.6:
            return f"({_expand(generator.choice(entry['forms']), generator, depth - 1)})"
        return str(generator.choice(entry["values"]))

    return re.sub(r"@(\w+)", replacement, form)


def _policy(name: str, texts: list[str]) -> Json:
    rule = {
        "operations": ["CREATE"],
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "resources": ["configmaps"],
        "resourceNames": [name],
    }
    validations = [
        {
            "expression": f"object.data.case != '{index}'",
            "message": "error",
            "messageExpression": f"object.data.case != '{index}' ? '' : '<%s>'.format([dyn({text})])",
        }
        for index, text in enumerate(texts)
    ]
    return {
        "metadata": {"name": name},
        "spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": validations},
    }


def compare_costs(run: Run) -> None:
    """Each rule with several bounds on sizes. A refusal says by which factor the budget is exceeded."""
    for rule, bound, repeats in itertools.product(CASES["costs"], (None, 100, 3000), (1, 5000)):

        def bounded(keyword: str, **schema: Json) -> Json:
            return schema | ({keyword: bound} if bound else {})

        text = bounded("maxLength", type="string")
        item = {"type": "object", "properties": {"name": text, "size": {"type": "integer"}}}
        fields = {
            "text": text,
            "texts": bounded("maxItems", type="array", items=text),
            "items": bounded("maxItems", type="array", items=item),
            "numbers": bounded("maxItems", type="array", items={"type": "integer"}),
            "tags": bounded("maxProperties", type="object", additionalProperties=text),
        }
        holder = {"type": "object", "properties": fields, "x-kubernetes-validations": [{"rule": rule}]}
        responses = run.both(
            "POST",
            DEFINITIONS + "?dryRun=All",
            _definition({"all": {"type": "array", "maxItems": repeats, "items": holder}}),
        )
        if responses[0].code == responses[1].code:
            responses = [
                Response(200, re.findall(r"factor of ([\w .]+x)", response.body.get("message", ""))[:1])
                for response in responses
            ]
        run.record("(CEL)", "CEL cost", f"{rule}, sizes to {bound}, {repeats} times", responses)


def compare_schemas(run: Run) -> None:
    """Each schema is a field of one definition; each of its values is created, and written over the first."""
    fields = {}
    for index, entry in enumerate(load_cases("schemas")):
        responses = run.both("POST", DEFINITIONS + "?dryRun=All", _definition({"field": entry["schema"]}))
        if all(response.ok for response in responses):
            fields[f"field{index}"] = entry
            responses = [Response(200, response.body["spec"], response.warnings) for response in responses]
        run.record("(schemas)", "custom schema", str(entry["schema"]), responses)
    definition = _definition(
        {name: {"type": "object", "properties": {"field": entry["schema"]}} for name, entry in fields.items()}
    )
    path = "/apis/trials.apidiff.test/v1/trials"
    define(run, definition, path)
    for name, entry in fields.items():
        bodies = [
            {
                "apiVersion": "trials.apidiff.test/v1",
                "kind": "Trial",
                "metadata": {"name": name},
                name: {"field": value},
            }
            for value in entry.get("values", [])
        ]
        for body in bodies:
            run.compare(
                "(schemas)",
                "custom value",
                f"{entry['schema']} with {body[name]}",
                Request("POST", path + "?dryRun=All", body),
            )
        if bodies and "oldSelf" in str(entry):
            stored_objects = run.both("POST", path, bodies[0])
            for body in bodies:
                updates = [
                    Request("PUT", f"{path}/{name}?dryRun=All", body | {"metadata": old.body["metadata"]})
                    for old in stored_objects
                ]
                run.compare(
                    "(schemas)", "custom value", f"{entry['schema']} changed to {body[name]}", updates
                )
    run.remove(f"{DEFINITIONS}/{definition['metadata']['name']}")


def define(run: Run, definition: Json, *paths: str) -> None:
    run.remove(f"{DEFINITIONS}/{definition['metadata']['name']}")
    run.both("POST", DEFINITIONS, definition)
    wait(lambda: all(response.ok for path in paths for response in run.both("GET", path)), seconds=90)


def _definition(fields: Json) -> Json:
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": fields}},
    }
    return {
        "metadata": {"name": "trials.trials.apidiff.test"},
        "spec": {
            "group": "trials.apidiff.test",
            "scope": "Cluster",
            "names": {"plural": "trials", "kind": "Trial"},
            "versions": [version],
        },
    }
