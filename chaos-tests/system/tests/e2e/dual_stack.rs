//! Both families: a pod, a Service and a policy are the same thing to a client that speaks IPv6 only.

use crate::images::{BUSYBOX, Image};
use crate::world::{World, get, wait};

const PODS: &str = r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: c
        image: docker.io/test/busybox:1
        imagePullPolicy: Never
        command: [sh, -c, "echo by $NODE > /tmp/index.html; trap exit TERM; httpd -f -p '[::]:8080' -h /tmp & wait"]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  ipFamilyPolicy: RequireDualStack
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
"#;
const POLICY: &str = r#"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: nobody}
spec: {podSelector: {matchLabels: {app: web}}, policyTypes: [Ingress]}
"#;

#[test]
fn clients_that_speak_ipv6_only_reach_pods_and_services() {
    let world = World::with("dual", &["--nodes", "2", "--dual-stack"]);
    let archive = world.file("busybox.tar", "");
    Image::new().pack(BUSYBOX, &archive);
    world.trireme(&["image", "load", &archive.to_string_lossy()]);
    world.apply(PODS, &[]);
    world.kubectl(&["rollout", "status", "daemonset/web", "--timeout=180s"]);

    // From a pod to itself, to the one on the other node, and to the Service through the second
    // address of its name.
    let path = "jsonpath={range .items[*]}{.metadata.name} {.status.podIPs[1].ip}{'\\n'}{end}";
    let pods = world.kubectl(&["get", "pods", "-l", "app=web", "-o", path]);
    let pods: Vec<(&str, &str)> = pods.lines().filter_map(|line| line.split_once(' ')).collect();
    assert_eq!(pods.len(), 2, "{pods:?}");
    let reads = |from: &str, url: &str| {
        // If packets are dropped, it would wait for minutes.
        let words = ["exec", from, "--", "timeout", "3", "wget", "-q", "-O", "-", url];
        let output = world.kubectl_command(&words).output().expect("kubectl");
        output.status.success()
    };
    for (from, _) in &pods {
        for (_, address) in &pods {
            let url = format!("http://[{address}]:8080/index.html");
            assert!(wait(|| reads(from, &url)), "{from} doesn't reach {url}");
        }
    }
    let path = "jsonpath={.spec.clusterIPs[1]} {.spec.ports[0].nodePort}";
    let service = world.kubectl(&["get", "service", "web", "-o", path]);
    let (address, port) = service.split_once(' ').expect("an address and a port");
    let url = format!("http://[{address}]/index.html");
    assert!(wait(|| reads(pods[0].0, &url)), "no answer at {url}");

    // From outside, through a node's own IPv6 address.
    let nodes = world.trireme(&["node", "list"]);
    let node = nodes.split_whitespace().last().expect("an address");
    let [.., slot, last] = node.parse::<std::net::Ipv4Addr>().expect("IPv4").octets();
    let url = format!("http://[fd00:200:{slot:x}::{last:x}]:{port}/index.html");
    assert!(
        wait(|| get(&url).is_ok_and(|answer| answer.contains("by "))),
        "no answer at {url}"
    );

    world.apply(POLICY, &[]);
    let url = format!("http://[{}]:8080/index.html", pods[1].1);
    assert!(wait(|| !reads(pods[0].0, &url)), "the policy isn't felt");
}
