"""Takes the steps of a node's scenarios together, so that they share the waits and the restarts."""
import json
import subprocess
import time

from apidiff.client import Json

from .. import compare, facts, recording, report
from ..api import Refused
from .play import Play
from .programs import Node

# Rounds without news after which a node is at rest, and after which a condition counts as unmet.
# A round takes a second, or longer on an overloaded machine.
REST = 5
PATIENCE = 35
LONGEST_STEP = 240


def run(node: Node) -> Json:
    plays = [Play(node, number, name) for number, name in enumerate(node.job.scenarios)]
    expected = recording.read() if node.job.awaits_recording else None
    recorded = {} if expected or node.job.kubelet else recording.read()
    records = {}
    for index in range(max(len(play.steps) for play in plays)):
        active = [play for play in plays if index < len(play.steps)]
        failures = {play.name: _begin(play, index) for play in active}
        met = _settle(node, [play for play in active if not failures[play.name]], expected)
        if node.job.kubelet:
            node.await_rejection()
        _catch_up(node, met, recorded)
        restarts = node.job.restarts and all(play.step.get("restart", True) for play in active)
        if restarts and not node.is_shut_down:
            node.restart()
            met = _settle(node, met, expected)
            _catch_up(node, met, recorded)
        if expected and len(met) < len(active):
            differences = {play.name: _differences(play, expected) for play in active}
            raise TimeoutError(f"step {index} differs from the recording:\n{report.text(differences)}")
        for play in active:
            # Another look might catch a retry halfway.
            state = play.compared if expected else play.observe()
            state["unmet"] += failures[play.name]
            play.states.append(state)
            records[recording.run_name(play.name, node.job.restarts)] = play.record(play.states)
            if state["unmet"]:
                print(f"{node.job.directory.name}: {play.name}: step {index} is unmet: {state['unmet']}")
    return records


def _begin(play: Play, index: int) -> list[str]:
    """A step can fail because of an earlier difference. That must not end the other scenarios."""
    try:
        play.begin(index)
    except (Refused, KeyError, TimeoutError, subprocess.CalledProcessError) as error:
        return [repr(error)]
    return []


def _settle(node: Node, plays: list[Play], expected: recording.Runs | None) -> list[Play]:
    """Waits for the conditions, and then for rest. Returns the scenarios whose conditions were met."""
    pending, quiet = plays, 0
    for _ in range(LONGEST_STEP):
        began = time.monotonic()
        time.sleep(1)
        node.ping()
        still = [play for play in pending if play.unmet() or (expected and _differences(play, expected))]
        has_news = len(still) < len(pending) or any(play.journal.last_news > began for play in plays)
        pending, quiet = still, 0 if has_news or node.runtime.unfinished else quiet + 1
        waits = [90 if expected else play.step.get("patience", PATIENCE) for play in pending]
        if quiet >= max(waits, default=0 if expected else REST):
            break
    return [play for play in plays if play not in pending]


def _catch_up(node: Node, plays: list[Play], recorded: recording.Runs) -> None:
    """A slow node only seems to be at rest, so one that differs from the recording gets more time."""
    late = [play for play in plays if play.name in recorded and not play.has_differed]
    for _ in range(PATIENCE):
        if not (late := [play for play in late if _differences(play, recorded)]):
            return
        time.sleep(1)
        node.ping()
    for play in late:
        play.has_differed = True


def _differences(play: Play, expected: recording.Runs) -> list[compare.Difference]:
    """With a recording to wait for, the outcome doesn't depend on the machine's speed."""
    name = recording.run_name(play.name, play.node.job.restarts)
    play.compared = play.observe()
    seen = facts.of(play.record([*play.states, play.compared]))
    # A restart would lose the events that the agent hasn't sent yet.
    events = json.loads(expected[play.name][facts.EVENT_STEPS])
    due = [key for key, step in events.items() if step <= play.journal.step]
    scope = (f"{play.journal.step} ", *(["event", "call", "order"] if "end" in play.step else due))
    differences = compare.on_any_machine(name, expected, seen)
    return [one for one in differences if not one.reason and one.key.startswith(scope)]
