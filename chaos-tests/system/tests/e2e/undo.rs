//! `trireme history` and `trireme undo`, in the namespaces `undo`, `undo-data` and `undo-reused`.

use crate::why::says;
use crate::world::{World, get, text, wait};
use serde_json::json;

const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: oars.undo.example.com}
spec:
  group: undo.example.com
  scope: Namespaced
  names: {plural: oars, kind: Oar}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
";
const OAR: &str =
    "---\n{apiVersion: undo.example.com/v1, kind: Oar, metadata: {name: left}, spec: {length: 4}}";

fn an_impersonated_leak_is_attributed_and_erased(world: &World) {
    let kubectl = |line: &str| world.kubectl(&line.split(' ').collect::<Vec<_>>());
    let trireme = |line: &str| world.trireme(&line.split(' ').collect::<Vec<_>>());
    kubectl("create configmap leak -n kube-public --from-literal=p=swordfish");
    kubectl(
        r#"patch configmap leak -n kube-public -p {"data":{"p":"none"}} --as=alice --as-group=system:masters"#,
    );
    let history = || trireme("history configmap/leak -n kube-public");
    assert!(
        history().contains("kubernetes-admin as alice") && history().contains("swordfish"),
        "{}",
        history()
    );
    trireme("history configmap/leak -n kube-public --erase --yes");
    assert!(
        history().contains("as alice") && !history().contains("swordfish"),
        "{}",
        history()
    );
    let undo = world
        .trireme_command(&["undo", "configmap/leak", "-n=kube-public", "--yes"])
        .output();
    let undo = undo.expect("trireme");
    assert!(
        !undo.status.success() && format!("{undo:?}").contains("were erased"),
        "{undo:?}"
    );
    assert_eq!(
        kubectl("get configmap leak -n kube-public -o=jsonpath={.data.p}"),
        "none"
    );
}

pub fn a_deleted_namespace_serves_again(world: &World) {
    let kubectl = |line: &str| world.kubectl(&line.split(' ').collect::<Vec<_>>());
    let trireme = |line: &str| world.trireme(&line.split(' ').collect::<Vec<_>>());
    let serves = || {
        let url = trireme("service web -n undo --url").trim().to_owned();
        assert!(wait(|| get(&url).is_ok()), "{url}: {:?}", get(&url));
    };
    an_impersonated_leak_is_attributed_and_erased(world);
    world.apply(DEFINITION, &[]);
    kubectl("wait --for=condition=Established crd/oars.undo.example.com");
    world.apply(OAR, &["--server-side"]);
    let oar = || kubectl("get oar left -o jsonpath={.metadata.uid}");
    let owner = format!(
        "{{apiVersion: undo.example.com/v1, kind: Oar, name: left, uid: {}}}",
        oar()
    );
    world.apply(
        &format!(
            "---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: of-oar, ownerReferences: [{owner}]}}}}"
        ),
        &[],
    );
    kubectl("create configmap settings --from-literal=colour=blue");
    kubectl("create deployment web --image=trireme/hello:1 --port=80");
    kubectl("set env deployment/web --from=configmap/settings");
    kubectl("expose deployment web --type=NodePort");
    serves();

    kubectl(r#"patch configmap settings -p {"data":{"colour":"red"}} --as=alice --as-group=system:masters"#);
    let listed = trireme("history --since 1h -n undo --user alice");
    assert!(listed.contains(r#"data.colour: "blue" -> "red""#), "{listed}");
    says(
        world,
        "undo cm/settings -n undo",
        1,
        &["-  colour: red", "+  colour: blue", "add --yes"],
    );
    trireme("undo cm/settings -n undo --yes");

    let addresses = || kubectl("get service web -o jsonpath={.spec.clusterIP}:{.spec.ports[0].nodePort}");
    let before = addresses();
    kubectl("delete namespace undo --wait=false");
    println!("{}", trireme("undo namespace/undo --yes"));
    serves();
    assert_eq!(addresses(), before);
    assert_eq!(
        kubectl("get configmap settings -o jsonpath={.data.colour}"),
        "blue"
    );
    assert_eq!(kubectl("get oar left -o jsonpath={.spec.length}"), "4");
    assert_eq!(
        kubectl("get configmap of-oar -o jsonpath={.metadata.ownerReferences[0].uid}"),
        oar()
    );
    // The fields are their first manager's again.
    world.apply(&OAR.replace('4', "5"), &["--server-side"]);
    assert!(trireme("undo namespace/undo --yes").contains("nothing to write"));

    trireme("undo oar/left -n undo --yes");
    assert_eq!(kubectl("get oar left -o jsonpath={.spec.length}"), "4");
    world.apply(&OAR.replace('4', "5"), &["--server-side"]);

    kubectl("create secret generic of-oar --from-literal=password=x");
    let owner = json!({"apiVersion": "undo.example.com/v1", "kind": "Oar", "name": "left", "uid": oar(), "controller": true});
    kubectl(&format!(
        "patch secret of-oar -p {}",
        json!({"metadata": {"ownerReferences": [owner]}})
    ));
    kubectl("delete crd oars.undo.example.com");
    world.kubectl_until(&["get", "secrets,configmaps"], |all| !all.contains("of-oar"));
    println!("{}", trireme("undo crd/oars.undo.example.com --yes"));
    assert_eq!(kubectl("get oar left -o jsonpath={.spec.length}"), "5");
    assert_eq!(
        kubectl("get secret of-oar -o jsonpath={.metadata.ownerReferences[0].uid}"),
        oar()
    );

    kubectl("create namespace undo-reused");
    kubectl("-n undo-reused create configmap former");
    kubectl("delete namespace undo-reused");
    kubectl("create namespace undo-reused");
    says(
        world,
        "undo cm/former -n undo-reused --yes",
        6,
        &["may be another tenant's"],
    );
    assert!(!kubectl("-n undo-reused get configmaps").contains("former"));
}

const DATABASE: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: a, image: 'trireme/hello:1', volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
";

pub fn a_database_keeps_its_files_through_each_mistake(world: &World) {
    let kubectl = |line: &str| world.kubectl(&line.split(' ').collect::<Vec<_>>());
    let undo = |what: &str, code: i32, expected: &str| {
        let mut command = world.trireme_command(&["undo", what, "-n", "undo-data", "--yes"]);
        let output = command.output().expect("trireme");
        let said = text(&output.stdout) + &text(&output.stderr);
        assert!(
            output.status.code() == Some(code) && said.contains(expected),
            "{}: {said}",
            output.status
        );
    };
    let run = |script: &str| {
        kubectl("rollout status sts/db --timeout=180s");
        world.kubectl(&["exec", "db-0", "--", "sh", "-c", script])
    };
    world.apply(DATABASE, &[]);
    run("echo precious > /data/note");
    let volume = format!(
        "pv/{}",
        kubectl("get pvc data-db-0 -o jsonpath={.spec.volumeName}")
    );
    for mistake in ["delete sts/db", "scale sts/db --replicas=0"] {
        kubectl(mistake);
        world.kubectl_until(&["get", "pvc"], |claims| !claims.contains("Bound"));
        undo("sts/db", 0, "create persistentvolume/");
        assert_eq!(run("cat /data/note").trim(), "precious", "{mistake}");
    }
    undo("sts/db", 6, "whenScaled: Delete");

    let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    kubectl(&format!("patch {volume} -p {retain}"));
    kubectl("delete namespace undo-data");
    undo(&volume, 6, "its data would be deleted");
    undo("namespace/undo-data", 0, "deleted statefulset/db");
    assert_eq!(run("cat /data/note").trim(), "precious");
}
