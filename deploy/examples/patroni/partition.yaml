# The primary loses its replicas and the API for longer than its lease. Clients still reach it.
rest: 5s
faults:
- {fault: partition, target: 'pod:app=db,role=master', for: 30s}
