import { lazy, Suspense } from "preact/compat";

const Editor = lazy(() => import("../parts/editor").then(({ Editor }) => Editor));

const EXAMPLE = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: hello
spec:
  replicas: 2
  selector:
    matchLabels: {app: hello}
  template:
    metadata:
      labels: {app: hello}
    spec:
      containers:
        - name: hello
          image: trireme/hello:1
`;

export function Apply() {
  return (
    <section class="page fill">
      <header class="page-head">
        <h1>Apply YAML</h1>
      </header>
      <Suspense fallback={null}>
        <Editor initial={EXAMPLE} />
      </Suspense>
    </section>
  );
}
