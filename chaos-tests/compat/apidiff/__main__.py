"""Compares two running API servers. `cargo xtask apidiff` starts them and runs this."""
import argparse
import json
import pathlib
import re
import sys

from . import expressions, protocol
from .client import Server
from .kinds import Subject
from .run import Run, wait
from .schema import Kind, load_cases, load_objects

PARTS = {
    "discovery": protocol.compare_discovery,
    "protocol": protocol.compare_requests,
    "schemas": expressions.compare_schemas,
    "costs": expressions.compare_costs,
    "expressions": expressions.compare_values,
}


def compare(run: Run, only: str) -> None:
    if not wait(lambda: all(response.ok for response in run.both("GET", "/readyz")), seconds=180):
        sys.exit("both servers must be ready")
    expressions.define(
        run, load_cases("widgets"), "/apis/apidiff.test/v1/widgets", "/openapi/v3/apis/apidiff.test/v1"
    )
    for name, part in PARTS.items():
        if re.fullmatch(only, name):
            part(run)
    for sample in load_objects():
        if re.fullmatch(only, sample["kind"]):
            kind = Kind(run.reference, sample["apiVersion"], sample["kind"])
            if kind.resource:
                Subject(run, kind, sample).test()
            else:
                print(f"the reference doesn't serve {kind.name}", file=sys.stderr)


def main() -> None:
    parser = argparse.ArgumentParser(prog="apidiff", description=__doc__)
    parser.add_argument("reference", help="kubeconfig of kube-apiserver")
    parser.add_argument("candidate", help="kubeconfig of the server under test")
    parser.add_argument("out", type=pathlib.Path, help="directory for differences.jsonl and totals.json")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--scale", type=float, default=1, help="factor for the size of the samples")
    parser.add_argument("--only", default=".*", metavar="REGEX", help=f"kinds, or {', '.join(PARTS)}")
    options = parser.parse_args()
    with open(options.out / "differences.jsonl", "w") as log:
        run = Run(Server(options.reference), Server(options.candidate), options.seed, options.scale, log)
        compare(run, options.only)
    if not run.counts:
        sys.exit(f"no kind or part matches {options.only}")
    run.report()
    (options.out / "totals.json").write_text(json.dumps(run.totals()))


if __name__ == "__main__":
    main()
