"""Runs the same scenarios in two clusters, and prints how their controllers differ. See ../README.md."""

import argparse
import concurrent.futures
import random
import re
import sys
import time

from cluster import Cluster, Refused
from handover import handover
from scenarios import SCENARIOS
from stage import Stage

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("reference", help="the kubeconfig of a cluster with kube-controller-manager")
parser.add_argument("candidate", nargs="?", help="the kubeconfig of a cluster with Trireme's controllers; without it, tests a handover")
parser.add_argument("--seed", type=int, default=1)
parser.add_argument("--only", default="", help="a regular expression for the names of scenarios")
parser.add_argument("--jobs", type=int, default=32, help="how many scenarios run at once; controllers that lag show as differences")
args = parser.parse_args()

clusters = [Cluster(path) for path in (args.reference, args.candidate) if path]
for cluster in clusters:
    cluster.add_nodes()


def stage(name):
    return Stage(clusters, f"t{int(time.time())}-{name.replace('_', '-')}", random.Random(f"{args.seed} {name}"))


def play(scenario):
    s = stage(scenario.__name__)
    try:
        scenario(s)
    except (Refused, TimeoutError, IndexError) as error:
        s.found[f"the scenario ended early: {error!r}"] = "end"
    return scenario.__name__, s


if not args.candidate:
    sys.exit("\n".join(handover(stage("handover"))) or None)

chosen = [scenario for scenario in SCENARIOS if re.search(args.only, scenario.__name__)]
with concurrent.futures.ThreadPoolExecutor(args.jobs) as pool:
    results = list(pool.map(play, chosen))
for name, s in results:
    print(f"{name}: {s.alike}/{s.comparisons} steps without a new difference")
    for step in dict.fromkeys(s.found.values()):
        print(f"  after step {step}")
        for line in sorted(line for line, at in s.found.items() if at == step):
            print(f"    {line}")
alike = sum(not s.found for _, s in results)
print(f"{alike}/{len(results)} scenarios alike")
sys.exit(alike != len(results))
