---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: offers.shop.example.com}
spec:
  group: shop.example.com
  scope: Namespaced
  names: {plural: offers, kind: Offer}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: prices, namespace: shop}, data: {apples: "2"}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: hours, namespace: shop}, data: {opens: "8"}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: till, namespace: shop}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till}}
    spec:
      containers:
      - {name: till, image: "trireme/hello:1", envFrom: [{configMapRef: {name: prices}}, {configMapRef: {name: hours}}]}
---
{apiVersion: v1, kind: Service, metadata: {name: till, namespace: shop}, spec: {selector: {app: till}, ports: [{port: 80}]}}
---
{apiVersion: shop.example.com/v1, kind: Offer, metadata: {name: apples, namespace: shop}, spec: {percent: 10}}
