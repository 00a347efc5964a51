// Why a claim has no volume. The Events' reasons are those of `pkg/controller/volume/events`.

import { referenceTo, type Claim, type KubeEvent, type StorageClass } from "../api/objects";
import { facts, lastMessage, Unreadable, type Fact, type Finding } from "./finding";

const SELECTED_NODE = "volume.kubernetes.io/selected-node";

export function diagnoseClaim(claim: Claim, classes: Fact<StorageClass[]>, events: Fact<KubeEvent[]>): Finding[] {
  if (claim.status?.phase === "Bound") return [];
  const { storageClassName: name, volumeName, accessModes = [], resources } = claim.spec;
  const reported = lastMessage(events, ["ProvisioningFailed", "FailedBinding", "VolumeMismatch"]);
  const asks = `It asks for ${resources?.requests?.storage}, ${accessModes.join(", ")}`;
  const finding = (cause: string, evidence: string[], advice: string, severity: Finding["severity"] = "failing"): Finding[] => [
    { problem: "claim", severity, about: referenceTo(claim), cause, evidence, advice },
  ];

  if (claim.status?.phase === "Lost") return finding(`Its volume ${volumeName} is gone.`, [], "Restore the PersistentVolume, or create the claim again.");
  if (volumeName) {
    return finding(`It isn't bound to the volume ${volumeName} that it names.`, facts(reported, asks), "Check that this volume exists, is free, and has the same class and enough room.");
  }
  if (!name) {
    return finding("It has no StorageClass, and no free volume fits.", facts(reported, asks), "Create a matching PersistentVolume, or create the claim again with a storageClassName.");
  }
  if (classes instanceof Unreadable) {
    return finding("It has no volume yet.", facts(reported, asks, classes.reason), `Ask an administrator about the StorageClass ${name}.`, reported ? "failing" : "unknown");
  }
  const found = classes.find(({ metadata }) => metadata.name === name);
  if (!found) {
    const names = classes.map(({ metadata }) => metadata.name).join(", ");
    return finding(
      `It is pending, because the StorageClass ${name} doesn't exist.`,
      facts(names ? `The cluster has: ${names}` : "The cluster has no StorageClass", asks),
      "Create that class, or create the claim again with another one. A claim's class can't be changed.",
    );
  }
  if (reported) return finding("Its volume can't be provisioned.", [reported, asks], `Correct the claim, or check the provisioner ${found.provisioner}.`);
  if (found.volumeBindingMode === "WaitForFirstConsumer" && !claim.metadata.annotations?.[SELECTED_NODE]) {
    return finding("It waits for a pod that uses it.", [`The class ${name} binds on first use`], "Start a pod that mounts it. If there is one, see why that isn't scheduled.", "pending");
  }
  return finding(`It waits for the provisioner ${found.provisioner}.`, facts(lastMessage(events, ["ExternalProvisioning"]), asks), "If this lasts, check that this provisioner is installed and runs.", "pending");
}
