"""Compares the node agent with a kubelet. `cargo xtask nodediff` runs this."""
import argparse
import dataclasses
import json
import sys
from pathlib import Path

from . import cluster, compare, recording, report, scenario
from .job import Job

TASKS = """compare: run the scenarios; check: run CI's sample, and fail on an open difference;
cost: measure 100 pods, or Services; report: compare again what earlier runs have observed"""


def main() -> None:
    parser = argparse.ArgumentParser(prog="nodediff", description=__doc__)
    parser.add_argument("task", choices=["compare", "check", "cost", "report"], help=TASKS)
    parser.add_argument("logs", nargs="+", type=lambda path: Path(path).absolute())
    for program in ["--binary", "--kubelet", "--kube-proxy"]:
        parser.add_argument(program, metavar="FILE")
    parser.add_argument("--only", default="", metavar="REGEX")
    parser.add_argument("--record", action="store_true", help="replace the kubelet's recorded results")
    parser.add_argument("--nodes", type=int, default=6, help="how many nodes run at once")
    parser.add_argument("--rounds", type=int, default=3, help="how often the cost is measured")
    parser.add_argument("--services", type=int, default=0, help="measure the cost of this many Services")
    options = parser.parse_args()
    if not options.binary and options.task != "report":
        parser.error("--binary is required")
    if not (batches := scenario.load(options.only)):
        parser.error("--only matches no scenario")
    agent = Job(options.binary, str(options.logs[-1]), {}, {}, services=options.services)
    kubelet = dataclasses.replace(agent, kubelet=options.kubelet, kube_proxy=options.kube_proxy)
    sides = [agent, kubelet] if options.kubelet else [agent]
    if options.task == "cost":
        return _cost([dataclasses.replace(side) for side in sides * options.rounds])
    if options.task == "check":
        return _check(agent)
    if options.task == "compare":
        jobs = [
            dataclasses.replace(side, settings=batch.settings, scenarios=batch.scenarios)
            for batch in batches
            for side in [*sides, dataclasses.replace(agent, restarts=True)]
        ]
        cluster.run(jobs, options.nodes)
    _report(options.logs, options.only, options.record)


def _cost(jobs: list[Job]) -> None:
    cluster.run(jobs, 1)
    rounds = []
    for job in jobs:
        figures = json.loads((job.directory / "observed.json").read_text())
        row = "Services" if job.services else "100 pods"
        rounds.append({"row": row, "side": int(bool(job.kubelet)), "figures": figures})
        print(job.side, figures)
    Path(jobs[0].out, "rounds.json").write_text(json.dumps(rounds))


def _check(agent: Job) -> None:
    reference = recording.read()
    if unmatched := reference.keys() ^ _names():
        sys.exit(f"the scenarios and the recording don't match: {sorted(unmatched)}")
    job = dataclasses.replace(agent, scenarios=scenario.sample().scenarios, awaits_recording=True)
    cluster.run([dataclasses.replace(job, restarts=True)], 1)
    seen = recording.observed([Path(job.out)], "agent")
    names = [recording.run_name(name, True) for name in job.scenarios]
    compared = {name: compare.on_any_machine(name, reference, seen[name]) for name in names}
    print(report.text(compared), report.rounds(compared)[-1]["figures"])
    sys.exit("open" in map(compare.verdict, compared.values()))


def _report(logs: list[Path], only: str, record: bool) -> None:
    reference = recording.read() | recording.observed(logs, "kubelet")
    if record:
        recording.write({name: reference[name] for name in reference.keys() & _names()})
    seen = recording.observed(logs, "agent")
    chosen = {recording.run_name(name, restarts) for name in _names(only) for restarts in (False, True)}
    compared = {name: compare.run(name, reference, seen[name]) for name in chosen & seen.keys()}
    if not compared:
        sys.exit("the logs have no finished run of the agent")
    rounds = report.rounds(compared)
    (logs[-1] / "rounds.json").write_text(json.dumps(rounds))
    (logs[-1] / "differences.txt").write_text(report.text(compared))
    for entry in rounds:
        print(entry["row"], entry["figures"])
    print(f"compared {len(compared)} of {len(chosen)} runs; differences:", logs[-1] / "differences.txt")


def _names(only: str = "") -> set[str]:
    return {name for batch in scenario.load(only) for name in batch.scenarios}


main()
