// What the user may do, so that buttons that would only fail can say so beforehand. The API server decides in
// any case.

import { useEffect, useState } from "preact/hooks";
import { send } from "./client";
import type { Resource } from "./discovery";
import type { KubeObject } from "./objects";

const REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

/** Whether the user may do this to an object; assumed until the answer is there. */
export function useMay(
  verb: string,
  { group, name }: Pick<Resource, "group" | "name">,
  { metadata }: KubeObject,
  subresource = "",
): boolean {
  const [allowed, allow] = useState(true);
  useEffect(() => {
    const what = {
      verb,
      group,
      resource: name,
      subresource,
      namespace: metadata.namespace,
      name: metadata.name,
    };
    let ended = false;
    send<{ status?: { allowed?: boolean } }>("POST", REVIEWS, {
      apiVersion: "authorization.k8s.io/v1",
      kind: "SelfSubjectAccessReview",
      spec: { resourceAttributes: what },
    }).then(
      (review) => ended || allow(review.status?.allowed !== false),
      () => {},
    );
    return () => {
      ended = true;
    };
  }, [verb, group, name, subresource, metadata.namespace, metadata.name]);
  return allowed;
}
