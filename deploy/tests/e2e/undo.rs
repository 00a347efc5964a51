//! `trireme history` and `trireme undo`, in the namespace `undo`.

use crate::why::says;
use crate::world::{World, get, wait};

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

pub fn a_deleted_namespace_serves_again(world: &World) {
    let kubectl = |line: &str| world.kubectl(&Vec::from_iter(line.split(' ')));
    let trireme = |line: &str| world.trireme(&Vec::from_iter(line.split(' ')));
    let serves = || {
        let url = trireme("service web -n undo --url").trim().to_owned();
        assert!(wait(|| get(&url).is_ok()), "{url}: {:?}", get(&url));
    };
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

    kubectl("delete crd oars.undo.example.com");
    println!("{}", trireme("undo crd/oars.undo.example.com --yes"));
    assert_eq!(kubectl("get oar left -o jsonpath={.spec.length}"), "5");
}
