//! PostgreSQL from Debian's packages as a StatefulSet with a claim.
//! All confirmed data must exist after its pod, its agent and the whole cluster were killed.

use crate::images::Image;
use crate::restart::kill_everything;
use crate::world::{World, has_ended, text, wait};
use rustix::process::{Signal, kill_process};
use std::path::{Path, PathBuf};

const NAME: &str = "docker.io/test/postgres:15";
const MANIFEST: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999}
      containers:
      - name: postgres
        image: docker.io/test/postgres:15
        imagePullPolicy: Never
        env: [{name: PGDATA, value: /data/pg}, {name: BIN, value: PROGRAMS}]
        command: [sh, -ec]
        args:
        - |
          [ -s $PGDATA/PG_VERSION ] || $BIN/initdb --auth=trust --encoding=UTF8 --no-locale
          chmod 700 $PGDATA
          exec $BIN/postgres -k /tmp -c listen_addresses='*'
        ports: [{containerPort: 5432}]
        readinessProbe:
          periodSeconds: 1
          exec: {command: [PROGRAMS/psql, -h, /tmp, -U, postgres, -c, select 1]}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"#;

#[test]
fn a_database_keeps_confirmed_writes_whichever_machine_is_killed() {
    let programs = programs();
    let world = World::up("database", 1);
    let archive = world.file("postgres.tar", "");
    image(&programs).pack(NAME, &archive);
    world.trireme(&["image", "load", &archive.to_string_lossy()]);
    std::fs::remove_file(&archive).expect("removed");
    world.apply(&MANIFEST.replace("PROGRAMS", &programs.to_string_lossy()), &[]);
    let database = Database { world, programs };
    database.ready();
    let mut confirmed = 0;
    database.query("create table kept (n int primary key)");
    database.write(&mut confirmed, 5);

    database
        .world
        .kubectl(&["delete", "pod", "db-0", "--grace-period=1"]);
    database.ready();
    database.write(&mut confirmed, 5);

    // Only the agent is killed. Its pods keep running, and it finds them again.
    let uid = || {
        let path = "jsonpath={.metadata.uid} {.status.containerStatuses[0].restartCount}";
        database.world.kubectl(&["get", "pod", "db-0", "-o", path])
    };
    let before = uid();
    let agent = database.world.pid(&format!("{}-1", database.world.profile));
    kill_process(agent, Signal::STOP).expect("a running agent");
    database
        .world
        .kubectl(&["create", "service", "clusterip", "late", "--tcp=80"]);
    assert!(
        resolves(&database.world, "kubernetes"),
        "DNS hangs with the agent"
    );
    assert!(wait(|| resolves(&database.world, "late")), "the zone is frozen");
    kill_process(agent, Signal::KILL).expect("a running agent");
    assert!(wait(|| has_ended(agent)), "the agent survives SIGKILL");
    assert!(resolves(&database.world, "late"), "DNS ends with the agent");
    database.world.trireme(&["start"]);
    database.ready();
    database.write(&mut confirmed, 5);
    assert_eq!(uid(), before, "the pod outlives its agent");

    kill_everything(&database.world);
    let stopped = || {
        let status = database.world.trireme_command(&["status"]).output();
        status.expect("trireme").status.code() == Some(3)
    };
    assert!(wait(stopped), "something still runs");
    database.world.trireme(&["start"]);
    database.ready();
    database.write(&mut confirmed, 5);
}

/// Asks the node's DNS server once for a Service.
fn resolves(world: &World, service: &str) -> bool {
    let mut lookup = std::process::Command::new("ip");
    lookup.args([
        "netns",
        "exec",
        &format!("trireme-{}-1", world.profile),
        "busybox",
        "nslookup",
    ]);
    lookup.args([
        "-type=a",
        &format!("{service}.default.svc.cluster.local"),
        "10.96.0.10",
    ]);
    text(&lookup.output().expect("ip").stdout).contains("Name:")
}

struct Database {
    world: World,
    programs: PathBuf,
}

impl Database {
    fn ready(&self) {
        assert!(
            wait(|| self
                .try_query("select 'here'")
                .is_some_and(|t| t.contains("here"))),
            "the database doesn't answer: {}",
            self.world.kubectl(&["describe", "pod", "db-0"])
        );
    }

    fn try_query(&self, statement: &str) -> Option<String> {
        let psql = self.programs.join("psql").to_string_lossy().into_owned();
        let words = [
            "exec", "db-0", "--", &psql, "-h", "/tmp", "-U", "postgres", "-At", "-c", statement,
        ];
        let output = self.world.kubectl_command(&words).output().expect("kubectl");
        output.status.success().then(|| text(&output.stdout))
    }

    fn query(&self, statement: &str) -> String {
        self.try_query(statement)
            .unwrap_or_else(|| panic!("{statement}: refused"))
    }

    /// Checks that all numbers exist, then adds `more`.
    fn write(&self, confirmed: &mut u32, more: u32) {
        let held = self.query("select count(*), coalesce(max(n), 0) from kept");
        assert_eq!(held.trim(), format!("{confirmed}|{confirmed}"));
        for _ in 0..more {
            *confirmed += 1;
            self.query(&format!("insert into kept values ({confirmed})"));
        }
    }
}

/// Debian's place for the programs of one major version.
fn programs() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql").map(|directory| {
        let all = directory.filter_map(|entry| Some(entry.ok()?.path().join("bin")));
        all.filter(|path| path.join("postgres").exists()).max()
    });
    versions
        .ok()
        .flatten()
        .expect("postgresql is installed; `cargo xtask setup` does it")
}

fn image(programs: &Path) -> Image {
    let mut image = Image::new();
    for program in ["postgres", "initdb", "psql"] {
        image.copy_linked(&programs.join(program));
    }
    let base = programs.parent().expect("a folder above");
    // Procedural languages and text search, which initdb sets up.
    // The just-in-time compiler is a large package of its own.
    for library in ["plpgsql.so", "dict_snowball.so"] {
        image.copy_linked(&base.join("lib").join(library));
    }
    let version = base.file_name().expect("a version");
    image.copy(&Path::new("/usr/share/postgresql").join(version));
    image.copy(Path::new("/usr/share/zoneinfo/Etc"));
    image.copy(Path::new("/usr/share/zoneinfo/UTC"));
    image.file(
        "etc/passwd",
        b"root:x:0:0::/:/bin/sh\npostgres:x:999:999::/data:/bin/sh\n",
        0o644,
    );
    image
}
