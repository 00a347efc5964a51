"""What one node is asked to do."""
import dataclasses
from pathlib import Path

from apidiff.client import Json

SERVER = "192.0.2.1"


@dataclasses.dataclass
class Job:
    binary: str
    out: str
    settings: Json
    scenarios: dict[str, list[Json]]  # without any, the node measures its cost
    kubelet: str | None = None  # without one, the node runs the agent
    kube_proxy: str | None = None
    services: int = 0  # with any, the node measures their cost instead of that of pods
    restarts: bool = False
    awaits_recording: bool = False
    number: int = 0

    @property
    def node(self) -> str:
        return f"node-{self.number:03}"

    @property
    def address(self) -> str:
        return f"192.0.2.{self.number + 10}"

    @property
    def side(self) -> str:
        return "kubelet" if self.kubelet else "agent"

    @property
    def directory(self) -> Path:
        return Path(self.out, f"{self.node}-{self.side}")

    @property
    def pki(self) -> Path:
        return Path(self.out, "pki")
