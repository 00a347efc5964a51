// Which cluster this is, and who is signed in.

import { send } from "./api/client";

/**
 * The kubeconfig context that `trireme dashboard` has put into the address; a cluster has no name in its API.
 * It goes into shell commands, so it is ignored unless it is harmless there.
 */
export const context =
  /^\w[\w.@:/-]*$/.exec(new URLSearchParams(location.search).get("context") ?? "")?.[0] ?? "";

/** The flags that select this cluster. The address only tells whether the context is in a file of its own. */
export const clusterFlags = [
  new URLSearchParams(location.search).has("kubeconfig") && "--kubeconfig FILE",
  context && `--context ${context}`,
]
  .filter(Boolean)
  .join(" ");

/** `kubectl auth whoami`. */
export async function whoAmI(): Promise<{ username?: string; groups?: string[] }> {
  const review = { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" };
  const path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
  return (
    await send<{ status: { userInfo: { username?: string; groups?: string[] } } }>("POST", path, review)
  ).status.userInfo;
}
