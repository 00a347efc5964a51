# Six ways of being broken. `failures.mjs` expects the console to explain each. A seventh, at the end, is for `why.rs`.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: orders, namespace: shop}
spec:
  selector: {matchLabels: {app: orders}}
  template:
    metadata: {labels: {app: orders}}
    spec:
      containers:
        - name: orders
          image: trireme/hello:1
          command: [sh, -c, "print \e[32mstarting\e[0m version 2.4; print fatal: DATABASE_URL is not set; exit 3"]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: search, namespace: shop}
spec:
  selector: {matchLabels: {app: search}}
  template:
    metadata: {labels: {app: search}}
    spec:
      containers:
        - name: search
          image: trireme/hello:1
          # The image has no program that allocates much, so each /hello starts the next.
          command: [sh, -c, "print loading the index; HUNDREDS_OF_PROCESSES wait"]
          resources: {limits: {memory: 24Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments, namespace: shop}
spec:
  selector: {matchLabels: {app: payments}}
  template:
    metadata: {labels: {app: payments}}
    spec:
      containers:
        # Nothing listens on this port of the node.
        - {name: payments, image: "127.0.0.1:1/payments:7"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: reports, namespace: shop}
spec:
  selector: {matchLabels: {app: reports}}
  template:
    metadata: {labels: {app: reports}}
    spec:
      containers:
        - {name: reports, image: trireme/hello:1, resources: {requests: {cpu: 640}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - {name: db, image: trireme/hello:1, volumeMounts: [{name: data, mountPath: /data}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: fast, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - {name: web, image: trireme/hello:1}
---
apiVersion: v1
kind: Service
metadata: {name: storefront, namespace: shop}
spec:
  selector: {app: webapp}
  ports: [{port: 80}]
---
# This namespace sorts after `shop`, so its problem pushes no other off the first screen.
apiVersion: v1
kind: Namespace
metadata: {name: till}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: till, namespace: till}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till}}
    spec:
      containers:
        # The program listens on port 80.
        - {name: till, image: trireme/hello:1, ports: [{containerPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: till, namespace: till}
spec:
  selector: {app: till}
  ports: [{port: 8080}]
