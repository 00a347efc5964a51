//! A visit to the web console, in a browser, of a cluster with three servers.
//!
//! The longer parts are scripts in `console/`, which drive the same browser.

use crate::browser::Browser;
use crate::world::{GO_SETTINGS, World};
use crate::{namespaces, why};
use std::process::{Command, Stdio};
use std::time::Instant;

const IMAGES: &str =
    "[...document.querySelectorAll('.rollout .images')].map(cell => cell.textContent).join()";

#[test]
fn a_visitor_follows_a_rollout_goes_back_in_time_opens_a_terminal_and_sees_a_leader_replaced() {
    // A browser drops its connections whenever it sees a network interface come or go, as with
    // every other cluster.
    namespaces::empty(visit);
}

mod long {
    use super::{Browser, World, namespaces, script};

    #[test]
    fn the_console_writes_what_kubectl_writes() {
        namespaces::empty(|| {
            let world = World::up("writes", 1);
            let browser = Browser::start();
            browser.open(world.trireme(&["dashboard", "--url"]).trim());
            browser.until("document.querySelector('.members .leader')");
            script(&world, &browser, "writes");
        });
    }
}

fn visit() {
    let world = World::topology("console", "ha-stacked", &["--nodes", "1"]);
    world.kubectl(&[
        "create",
        "deployment",
        "hw",
        "--image=trireme/hello:1",
        "--replicas=2",
    ]);
    // The failures develop while the rest is visited.
    let failures = include_str!("console/failures.yaml");
    world.apply(
        &failures.replace("HUNDREDS_OF_PROCESSES", &"/hello ".repeat(600)),
        &[],
    );
    let browser = Browser::start();
    signs_in(&world, &browser);
    follows_a_rollout_and_goes_back(&world, &browser);
    opens_a_terminal(&world, &browser);
    is_told_about_a_mistake(&browser);
    script(&world, &browser, "failures");
    why::explains_broken_workloads(&world);
    sees_the_requests_on_a_node(&world, &browser);
    opens_a_link_in_a_new_tab(&browser);
    leaves_nothing_to_the_next_user(&world, &browser);
    why::explains_a_closed_port(&world);
    let killed = sees_a_leader_replaced(&world, &browser);
    is_told_about_a_lost_quorum(&world, &browser, &killed);
}

/// Runs `console/NAME.mjs`. Its output isn't collected, so that it is seen even if the test is killed.
fn script(world: &World, browser: &Browser, name: &str) {
    let start = Instant::now();
    let kubeconfig = world.kubeconfig();
    let mut node = Command::new("node");
    let package = std::env::var("CARGO_MANIFEST_DIR").expect("set by cargo");
    node.arg(format!("{package}/tests/e2e/console/{name}.mjs"))
        .arg(browser.session())
        .envs(GO_SETTINGS)
        .env("KUBECACHEDIR", kubeconfig.with_file_name("kubectl-cache"))
        .env("KUBECONFIG", kubeconfig);
    let status = node.stdin(Stdio::null()).status().expect("node");
    assert!(status.success(), "{name}.mjs failed ({status})");
    report(name, start);
}

fn signs_in(world: &World, browser: &Browser) {
    let start = Instant::now();
    browser.open(world.trireme(&["dashboard", "--url"]).trim());
    browser.until(
        "document.querySelectorAll('.members li').length === 3 && document.querySelector('.members .leader')",
    );
    report("signed in, with the store's members on the screen", start);
    browser.until("/ on \\S*console/.test(document.querySelector('.identity').textContent)");
    let address = browser.run("return location.href");
    assert!(!address.to_string().contains("token"), "{address}");
    // Everything that the page has loaded comes from the API server.
    let elsewhere = "return performance.getEntriesByType('resource').map(entry => entry.name)\
                     .filter(name => !name.startsWith(location.origin + '/'))";
    assert_eq!(browser.run(elsewhere), serde_json::json!([]));
}

fn follows_a_rollout_and_goes_back(world: &World, browser: &Browser) {
    browser.run("location.hash = '#/object/apps/deployments/default/hw'");
    browser.until("document.querySelector('.rollout-state.ok')");
    // Records the texts that the page shows in the meantime, because they may pass quickly.
    browser.run(
        "window.said = new Set(); window.before = Date.now();\
         new MutationObserver(() => said.add(document.querySelector('.rollout-state')?.textContent.split(':')[0]))\
         .observe(document.body, {subtree: true, childList: true, characterData: true})",
    );
    // The timeline has steps of a second.
    browser.until("Date.now() > before + 2000");
    world.kubectl(&["set", "image", "deployment/hw", "hello=trireme/hello:2"]);
    browser.until(&format!(
        "document.querySelector('.rollout-state.ok') && {IMAGES} === 'trireme/hello:2,trireme/hello:1'"
    ));
    assert_eq!(browser.run("return said.has('In progress')"), true);

    // A handle that is within two steps of the timeline's end returns to the present.
    browser.until("Number(document.getElementById('timeline')?.max) > before + 4000");
    let go_back = "const line = document.getElementById('timeline'); line.value = String(before + 1000);\
                   line.dispatchEvent(new Event('input', {bubbles: true}))";
    browser.run(go_back);
    browser.until(&format!(
        "document.querySelector('.in-past') && {IMAGES} === 'trireme/hello:1'"
    ));
    browser.run("document.querySelector('button.now').click()");
    browser.until(&format!(
        "!document.querySelector('.in-past') && {IMAGES}.includes('trireme/hello:2')"
    ));
}

fn opens_a_terminal(world: &World, browser: &Browser) {
    // Pods of the old version may still be ending.
    let new = "jsonpath={.items[?(@.spec.containers[0].image=='trireme/hello:2')].metadata.name}";
    let pods = world.kubectl(&["get", "pods", "-l", "app=hw", "-o", new]);
    let pod = pods.split_whitespace().next().expect("a pod");
    browser.run(&format!(
        "location.hash = '#/object/core/pods/default/{pod}/terminal'"
    ));
    browser.until("document.querySelector('.xterm-rows')?.textContent.includes('$')");
    browser.press("print from a browser\u{e007}");
    // Once as typed, once as the answer.
    browser.until("document.querySelector('.xterm-rows').textContent.split('from a browser').length === 3");
}

fn is_told_about_a_mistake(browser: &Browser) {
    browser.run("location.hash = '#/object/apps/deployments/default/hw/yaml'");
    let text = "document.querySelector('.code')?.shadowRoot?.querySelector('.cm-content')";
    browser.until(&format!("{text}?.textContent.includes('replicas: 2')"));
    browser.run(&format!("{text}.focus()"));
    browser.press("specc: 1\u{e007}");
    browser.run("document.querySelector('.editor button.main').click()");
    browser.until("document.querySelector('.editor [role=status]')?.textContent.includes('\"specc\"')");
}

fn sees_the_requests_on_a_node(world: &World, browser: &Browser) {
    // The Node has no agent, so its pod stays as it is.
    let objects = "\
{apiVersion: v1, kind: Node, metadata: {name: full}, status: {allocatable: {cpu: 2, memory: 1Gi, pods: 9}}}
---
apiVersion: v1
kind: Pod
metadata: {name: large}
spec:
  nodeName: full
  tolerations: [{operator: Exists}]
  initContainers: [{name: first, image: none, resources: {requests: {cpu: 1500m, memory: 1Mi}}}]
  containers: [{name: main, image: none, resources: {requests: {cpu: 1, memory: 300Mi}}}]
";
    world.apply(&format!("---\n{objects}"), &[]);
    browser.run("location.hash = '#/object/core/nodes/-/full'");
    browser.until(
        "[...document.querySelectorAll('.summary .listing td:nth-child(2)')].map(cell => cell.textContent).join() \
         === '1.50 cores,300 MiB,1'",
    );
    world.kubectl(&["delete", "pod/large", "node/full", "--force"]);
}

fn opens_a_link_in_a_new_tab(browser: &Browser) {
    browser.run("window.tab = open('about:blank'); tab.sessionStorage.clear(); tab.location = location.origin + '/console/#/list/core/nodes'");
    browser.until("tab.document.querySelector('.grid-row')");
    browser.run("tab.close()");
}

fn leaves_nothing_to_the_next_user(world: &World, browser: &Browser) {
    browser.run("location.hash = '#/list/core/pods'");
    browser.until("document.querySelector('.grid')?.textContent.includes('hw-')");
    world.kubectl(&["create", "serviceaccount", "visitor"]);
    let token = world.kubectl(&["create", "token", "visitor"]);
    browser.run(
        "[...document.querySelectorAll('.bar button')].find(button => button.textContent === 'Sign out').click()",
    );
    browser.until("document.getElementById('token')");
    browser.run(&format!(
        "document.getElementById('token').value = '{}'; document.querySelector('form').requestSubmit()",
        token.trim()
    ));
    browser.until("document.querySelector('.grid')?.textContent.includes('forbidden')");
    let text = browser.run("return document.body.innerText");
    assert!(!text.to_string().contains("hw-"), "{text}");

    // In the same tab, the command's address changes the user.
    browser.open(world.trireme(&["dashboard", "--url"]).trim());
    browser.until("document.querySelector('.members .leader')");
}

/// Returns the name of the server that it kills.
fn sees_a_leader_replaced(world: &World, browser: &Browser) -> String {
    browser.run("location.hash = '#/'");
    let holder = "document.querySelector('[data-role=scheduler]')?.dataset.holder";
    browser.until(holder);
    let leader = browser.run(&format!("return {holder}"));
    let leader = leader.as_str().expect("a name");
    let machine = leader.rsplit_once('_').map_or(leader, |(machine, _)| machine);
    let start = Instant::now();
    world.trireme(&["fault", "kill", machine]);
    browser.until(&format!("{holder} && {holder} !== '{leader}'"));
    report("another leader on the screen after a server was killed", start);
    browser.until("document.querySelector('.members .failing')");
    browser.until("[...document.querySelectorAll('.activity .leader')].some(line => line.textContent.includes('took over'))");
    browser.until("document.querySelector('.store .counts')?.textContent.includes('2 of 3')");
    machine.to_owned()
}

fn is_told_about_a_lost_quorum(world: &World, browser: &Browser, killed: &str) {
    let (prefix, number) = killed.rsplit_once('-').expect("a numbered server");
    let other = format!("{prefix}-{}", if number == "3" { 2 } else { 3 });
    world.trireme(&["fault", "kill", &other]);
    let finding = "document.querySelector('.finding[data-problem=quorum]')?.textContent";
    let texts = serde_json::json!(["No quorum of the store", killed, other, "reset-quorum"]);
    let explained = format!("{texts}.every(text => {finding}?.includes(text))");
    browser.until(&explained);
    // The page can also be opened without a quorum, and every page says why nothing changes.
    browser.run(
        "location.hash = '#/object/apps/deployments/shop/orders'; window.stale = true; location.reload()",
    );
    browser.until(&format!("!window.stale && {explained}"));
}

/// Prints a measurement.
fn report(what: &str, start: Instant) {
    println!("{what}: {:.1} s", start.elapsed().as_secs_f64());
}
