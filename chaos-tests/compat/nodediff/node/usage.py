"""What processes use, from /proc."""
import os
import re
from pathlib import Path


def cpu_seconds(pids: list[int]) -> float:
    """Includes the children that have ended."""
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(ticks) for process in fields for ticks in process[11:15]) / os.sysconf("SC_CLK_TCK")


def mebibytes(pids: list[int], field: str) -> float:
    text = "".join(Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return sum(map(int, re.findall(field + r":\s+(\d+)", text))) / 1024
