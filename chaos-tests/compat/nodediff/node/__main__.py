"""Does one node's job. `machine.sh` runs this."""
import json
import os
import sys
import traceback
from pathlib import Path

from ..job import Job
from . import cost, lock_step
from .programs import Node


def main() -> int:
    job = Job(**json.loads(Path(sys.argv[1]).read_text()))
    if os.getppid() != 1 or os.uname().nodename != job.node:
        sys.exit("this program changes the machine's files, so only machine.sh may run it")
    try:
        node = Node(job)
        observed = lock_step.run(node) if job.scenarios else cost.run(node)
        (job.directory / "observed.json").write_text(json.dumps(observed))
    except Exception:
        traceback.print_exc()
        return 1
    return 0


code = main()
sys.stdout.flush()
# An orderly exit would wait for the calls that are still open.
os._exit(code)
