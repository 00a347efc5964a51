//! Automatic behaviour: Jobs on a schedule, replicas by load, addresses of load balancers, network policies.

use crate::world::{World, get, wait};

/// Idle until somebody makes it busy.
const BUSY: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: busy}
spec:
  selector: {matchLabels: {app: busy}}
  template:
    metadata: {labels: {app: busy}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: c
        image: docker.io/test/busybox:1
        imagePullPolicy: Never
        command: [sh, -c]
        args:
        - |
          while :; do
            if [ -e /tmp/busy ]; then i=0; while [ $i -lt 10000 ]; do i=$((i+1)); done; else sleep 1; fi
          done
        resources: {requests: {cpu: 50m}, limits: {cpu: 200m}}
"#;
const AUTOSCALER: &str = "
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: busy}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: busy}
  minReplicas: 1
  maxReplicas: 3
  behavior: {scaleDown: {stabilizationWindowSeconds: 0}}
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}]
";

pub fn services_and_policies_take_effect(world: &World) {
    a_load_balancer_has_an_address(world);
    no_service_takes_a_port_from_its_owner(world);
    a_policy_is_felt(world);
    resolvers_are_read_from_the_cluster(world);
    an_alias_leads_to_a_service(world);
    the_load_balancer_is_turned_off_and_on(world);
}

fn a_load_balancer_has_an_address(world: &World) {
    world.kubectl(&[
        "create",
        "deployment",
        "web",
        "--image=trireme/hello:1",
        "--port=80",
    ]);
    world.kubectl(&["expose", "deployment", "web", "--type=LoadBalancer"]);
    let path = "jsonpath={.status.loadBalancer.ingress[*].ip}";
    let address = world.kubectl_until(&["get", "service", "web", "-o", path], |ip| !ip.is_empty());
    let url = format!("http://{}:80", address.trim());
    assert!(
        wait(|| get(&url).is_ok_and(|answer| answer.contains("Hello"))),
        "no answer at {url}"
    );
    // A second Service with the same port gets an event with the reason.
    world.kubectl(&[
        "expose",
        "deployment",
        "web",
        "--name=second",
        "--type=LoadBalancer",
    ]);
    world.kubectl_until(&["describe", "service", "second"], |text| {
        text.contains("PortConflict") && text.contains("80/TCP by Service network/web")
    });
    world.kubectl(&["delete", "service", "web"]);
    world.kubectl_until(&["get", "service", "second", "-o", path], |ip| ip == address);
}

/// The Service `second` has port 80 of the only node.
fn no_service_takes_a_port_from_its_owner(world: &World) {
    let words = |line: &'static str| line.split(' ').collect::<Vec<_>>();
    world.kubectl(&words("create namespace other"));
    world.kubectl(&words("-n other create service loadbalancer tls --tcp=443"));
    let ask = words("-n other get service tls -o jsonpath={.status.loadBalancer.ingress[*].ip}");
    let address = world.kubectl_until(&ask, |ip| !ip.is_empty());
    let ports = r#"{"spec": {"ports": [{"name": "a", "port": 80}, {"name": "b", "port": 443}]}}"#;
    world.kubectl(&["patch", "service", "second", "-p", ports]);
    world.kubectl_until(&words("describe service second"), |text| {
        text.contains("443/TCP by a Service of another namespace")
    });
    assert_eq!(world.kubectl(&ask).trim(), address.trim());

    let server = world.kubectl(&words(
        "-n default get endpointslice kubernetes -o jsonpath={.endpoints[0].addresses[0]}",
    ));
    let external = format!("--external-ip={}", server.trim());
    world.kubectl(&[
        "expose",
        "deployment",
        "web",
        "--name=api",
        "--port=2379",
        &external,
    ]);
    world.kubectl_until(&words("describe service api"), |text| {
        text.contains("belongs to the control plane")
    });
}

fn a_policy_is_felt(world: &World) {
    world.kubectl(&["run", "friend", "--image=trireme/hello:1", "--labels=role=friend"]);
    world.kubectl(&["run", "stranger", "--image=trireme/hello:1"]);
    for pod in ["friend", "stranger"] {
        let pod = format!("pod/{pod}");
        world.kubectl(&["wait", &pod, "--for=condition=Ready", "--timeout=120s"]);
    }
    let reaches = |from: &str| {
        let words = ["exec", from, "--", "/hello", "get", "http://second/"];
        let output = world.kubectl_command(&words).output().expect("kubectl");
        output.status.success()
    };
    assert!(wait(|| reaches("friend") && reaches("stranger")));
    world.apply(
        "apiVersion: networking.k8s.io/v1\n\
         kind: NetworkPolicy\n\
         metadata: {name: web}\n\
         spec:\n\
         \x20 podSelector: {matchLabels: {app: web}}\n\
         \x20 ingress: [{from: [{podSelector: {matchLabels: {role: friend}}}]}]\n",
        &[],
    );
    assert!(wait(|| !reaches("stranger")), "the policy isn't felt");
    assert!(reaches("friend"));
}

/// The ConfigMap of kube-dns contains a mistake. The agent reports it, which shows that it reads
/// the ConfigMap.
fn resolvers_are_read_from_the_cluster(world: &World) {
    world.kubectl(&[
        "create",
        "configmap",
        "kube-dns",
        "--namespace=kube-system",
        "--from-literal=upstreamNameservers=192.0.2.53",
    ]);
    world.kubectl_until(&["events", "--namespace=kube-system"], |events| {
        events.contains("InvalidConfiguration") && events.contains("upstreamNameservers: not a JSON list")
    });
}

fn an_alias_leads_to_a_service(world: &World) {
    let aliases = r#"{"data": {"upstreamNameservers": null, "aliases": "*.shop.test kube-dns.kube-system.svc.cluster.local"}}"#;
    world.kubectl(&[
        "patch",
        "configmap",
        "kube-dns",
        "--namespace=kube-system",
        "-p",
        aliases,
    ]);
    let service = world.kubectl(&["get", "service", "kube-dns", "--namespace=kube-system"]);
    assert!(service.contains("10.96.0.10"), "{service}");
    let resolves = || {
        let words = ["exec", "friend", "--", "/hello", "resolve", "login.shop.test"];
        let output = world.kubectl_command(&words).output().expect("kubectl");
        output.stdout.starts_with(b"10.96.0.10")
    };
    assert!(wait(resolves), "the alias doesn't resolve");
}

/// No other scenario has a load balancer.
fn the_load_balancer_is_turned_off_and_on(world: &World) {
    let addresses = [
        "get",
        "services",
        "-A",
        "-o",
        "jsonpath={.items[*].status.loadBalancer.ingress[*].ip}",
    ];
    world.trireme(&["addons", "disable", "load-balancer"]);
    world.kubectl_until(&addresses, |found| found.trim().is_empty());
    let status = world.trireme_command(&["status"]).output().expect("trireme");
    let status = String::from_utf8_lossy(&status.stdout);
    assert!(status.contains("disabled parts: load-balancer"), "{status}");
    world.trireme(&["addons", "enable", "load-balancer"]);
    world.kubectl_until(&addresses, |found| !found.trim().is_empty());
}

pub fn a_cron_job_runs(world: &World) {
    world.kubectl(&[
        "create",
        "cronjob",
        "minutely",
        "--image=trireme/hello:1",
        "--schedule=* * * * *",
        "--",
        "/hello",
        "print",
        "on time",
    ]);
    let scheduled = "--for=jsonpath={.status.lastScheduleTime}";
    world.kubectl(&["wait", "cronjob/minutely", scheduled, "--timeout=180s"]);
    let jobs = world.kubectl(&["get", "jobs", "-o", "name"]);
    let job = jobs.lines().next().expect("a job");
    world.kubectl(&[
        "wait",
        job,
        "--for=jsonpath={.status.succeeded}=1",
        "--timeout=120s",
    ]);
    assert_eq!(world.kubectl(&["logs", job]).trim(), "on time");
}

pub fn replicas_follow_load(world: &World) {
    let replicas = |wanted: &str| {
        let condition = format!("--for=jsonpath={{.spec.replicas}}={wanted}");
        world.kubectl(&["wait", "deployment/busy", &condition, "--timeout=180s"]);
    };
    world.apply(BUSY, &[]);
    world.kubectl(&["rollout", "status", "deployment/busy", "--timeout=120s"]);
    let pod = world.kubectl(&["get", "pods", "-l", "app=busy", "-o", "name"]);
    let pod = pod.trim();
    world.kubectl(&["exec", pod, "--", "touch", "/tmp/busy"]);
    // The autoscaler takes its first sample at once, and the next ones 15 seconds apart.
    world.apply(AUTOSCALER, &[]);
    replicas("3");
    let pods = world.kubectl(&["get", "pods", "-l", "app=busy", "-o", "name"]);
    for pod in pods.lines() {
        // One that has just been created may not run yet; it isn't busy either.
        let _ = world
            .kubectl_command(&["exec", pod, "--", "rm", "-f", "/tmp/busy"])
            .output();
    }
    replicas("1");
}
