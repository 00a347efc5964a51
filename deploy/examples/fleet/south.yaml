apiVersion: v1
kind: ConfigMap
metadata: {name: course}
data: {heading: south}
---
apiVersion: fleet.example.com/v1
kind: Fleet
metadata: {name: blue}
spec: {size: 2, course: course}
