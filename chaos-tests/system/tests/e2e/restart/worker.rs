//! A pod with `restartPolicy: OnFailure` that exits with 0 on SIGTERM, and notes its life on a volume.

use crate::images::{BUSYBOX, Image};
use crate::world::World;

/// Its CPU limit is more than its node has.
const WORKER: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: worker}
spec:
  restartPolicy: OnFailure
  volumes: [{name: notes, persistentVolumeClaim: {claimName: notes}}]
  containers:
  - name: worker
    image: IMAGE
    command: [sh, -c, 'trap \"exit 0\" TERM; echo start >> /notes/life; sleep 9999 & wait']
    lifecycle: {preStop: {exec: {command: [sh, -c, 'echo hook >> /notes/life']}}}
    resources: {requests: {cpu: 10m}, limits: {cpu: 3}}
    volumeMounts: [{name: notes, mountPath: /notes}]
";

fn notes_become(world: &World, expected: &str) {
    world.kubectl_until(&["exec", "worker", "--", "cat", "/notes/life"], |notes| {
        notes.split_whitespace().eq(expected.split(' '))
    });
}

pub fn start(world: &World) {
    let archive = world.file("busybox.tar", "");
    Image::new().pack(BUSYBOX, &archive);
    world.trireme(&["image", "load", &archive.to_string_lossy()]);
    world.apply(&WORKER.replace("IMAGE", BUSYBOX), &[]);
    notes_become(world, "start");
}

pub fn has_resumed(world: &World) {
    notes_become(world, "start hook start");
    let status = "-o=jsonpath={.status.containerStatuses[0]['ready','restartCount']}";
    world.kubectl_until(&["get", "pod", "worker", status], |said| said == "true 1");
}

pub fn returns_to_a_snapshot(world: &World) {
    world.trireme(&["snapshot", "save", "known"]);
    notes_become(world, "start hook start hook start");
    world.kubectl(&["exec", "worker", "--", "sh", "-c", "echo mistake > /notes/life"]);
    world.kubectl(&["delete", "configmap", "kept"]);
    world.trireme(&["image", "rm", BUSYBOX]);
    world.trireme(&["snapshot", "restore", "known"]);
    notes_become(world, "start hook start hook start");
    world.kubectl(&["get", "configmap", "kept"]);
    assert!(world.trireme(&["image", "list"]).contains(BUSYBOX));
    assert!(world.trireme(&["snapshot", "list"]).starts_with("known "));
}
