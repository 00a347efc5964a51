apiVersion: v1
kind: ConfigMap
metadata: {name: course}
data: {heading: north}
---
apiVersion: fleet.example.com/v1
kind: Fleet
metadata: {name: blue}
spec: {size: 1, course: course}
