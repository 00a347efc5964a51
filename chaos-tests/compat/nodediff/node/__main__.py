"""Does one node's job. `machine.sh` runs this."""
import json
import os
import sys
import traceback
from pathlib import Path

from ..job import Job
from . import cost, lock_step, service_cost
from .programs import Node


def main() -> int:
    job = Job(**json.loads(Path(sys.argv[1]).read_text()))
    if os.getppid() != 1 or os.uname().nodename != job.node:
        sys.exit("this program changes the machine's files, so only machine.sh may run it")
    try:
        if job.scenarios:
            observed = lock_step.run(Node(job))
        else:
            observed = service_cost.run(job) if job.services else cost.run(Node(job))
        (job.directory / "observed.json").write_text(json.dumps(observed))
    except Exception:
        traceback.print_exc()
        return 1
    return 0


code = main()
sys.stdout.flush()
# An orderly exit would wait for the calls that are still open.
os._exit(code)
