"""Everything that has happened in a scenario's namespace."""
import dataclasses
import json
import time

from apidiff.client import Json


@dataclasses.dataclass
class Journal:
    step: int = 0
    pods: dict[str, Json] = dataclasses.field(default_factory=dict)
    versions: list[Json] = dataclasses.field(default_factory=list)  # of the pods, during this step
    events: list[Json] = dataclasses.field(default_factory=list)
    calls: list[Json] = dataclasses.field(default_factory=list)
    names: dict[str, str] = dataclasses.field(default_factory=dict)  # stable names for arbitrary ids
    faults: dict[str, str | list[str]] = dataclasses.field(default_factory=dict)
    last_news: float = 0
    _seen: set[str] = dataclasses.field(default_factory=set)

    def add_pod(self, change: str, pod: Json) -> None:
        metadata = pod["metadata"]
        pod["gone"] = change == "DELETED"
        self.names[metadata["uid"]] = "<mirror>"
        self.names[uid_on_node(pod)] = f"<uid of {metadata['name']}>"
        # Another thread may be reading the old one.
        self.pods = self.pods | {metadata["name"]: pod}
        self.versions.append(pod)
        self._note(metadata["name"], pod["status"], pod["gone"])

    def add_event(self, event: Json) -> None:
        self.events.append(event | {"step": self.step})
        self._note(event["involvedObject"]["name"], event["reason"])

    def add_call(self, method: str, pod: str, subject: str, request: Json) -> Json:
        """Returns the entry. It has an `error` if the scenario wants the call to fail."""
        call = {"method": method, "pod": pod, "subject": subject, "request": request, "step": self.step}
        if codes := self.faults.get(method):
            call["error"] = codes if isinstance(codes, str) else codes.pop(0)
        self.calls.append(call)
        self._note(method, pod, subject)
        return call

    def _note(self, *facts: Json) -> None:
        """A repetition is no news, so that a node which retries for ever comes to rest."""
        text = json.dumps(facts)
        if text not in self._seen:
            self._seen.add(text)
            self.last_news = time.monotonic()


def uid_on_node(pod: Json) -> str:
    metadata = pod["metadata"]
    return str(metadata.get("annotations", {}).get("kubernetes.io/config.mirror", metadata["uid"]))
