//! Which cluster a command acts on, on a server whose user's kubeconfig leads to another one.
//! No cluster runs: the choice needs only files.

use crate::loopback::trireme;
use crate::namespaces;
use crate::world::text;

#[test]
fn no_command_silently_acts_on_another_cluster() {
    namespaces::empty(|| {
        let directory = tempfile::tempdir().expect("a directory");
        let file = |name: &str| directory.path().join(name);
        let says = |line: &str, code: i32, words: &str| {
            let mut command = trireme();
            command.args(line.split(' ')).current_dir(directory.path());
            command
                .env("KUBECONFIG", "far/admin.conf")
                .env_remove("TRIREME_PROFILE");
            let output = command.env("HOME", directory.path()).output().expect("trireme");
            let said = text(&output.stderr);
            assert_eq!(output.status.code(), Some(code), "{line}: {said}");
            assert!(
                said.contains(words) && said.is_empty() == words.is_empty(),
                "{line}: {said}"
            );
        };
        says("keys --pki own --address 127.0.0.2", 0, "");
        says("keys --pki far --address 127.0.0.2", 0, "");
        std::fs::create_dir(file("mixed")).expect("a directory");
        for (from, to) in [("own/ca.crt", "mixed/ca.crt"), ("far/ca.key", "mixed/ca.key")] {
            std::fs::copy(file(from), file(to)).expect("a copy");
        }
        says("keys --pki mixed --address 127.0.0.2", 1, "doesn't belong to");
        let own = std::fs::read_to_string(file("own/admin.conf")).expect("a kubeconfig");
        for (name, content) in [
            ("own/server.yaml", "pki: own\naddress: 127.0.0.2\n"),
            ("key", "this passphrase protects nothing"),
            ("same", &own),
            ("restored", &own.replace("127.0.0.2", "127.0.0.3")),
        ] {
            std::fs::write(file(name), content).expect("written");
        }
        std::fs::copy(file("far/admin.conf"), file("own/far.conf")).expect("a copy");

        says(
            "ip",
            1,
            "using the local cluster `trireme`, not kubectl's current context",
        );
        says("status -p trireme", 5, "");
        says("apply --schema", 0, "");
        says("remove -p a --server m2", 1, "`trireme node delete -p a NAME`");
        says("keys list --pki own --kubeconfig same", 0, "");
        for command in [
            "keys list",
            "keys rotate",
            "keys revoke --user ann",
            "token create --server",
            "backup key",
            "remove w1",
            "server remove m2",
            "upgrade",
        ] {
            for flag in ["--context trireme", "--kubeconfig restored"] {
                says(
                    &format!("{command} --pki own {flag}"),
                    1,
                    "isn't known to lead to this one",
                );
            }
        }
        for line in [
            "keys rotate --pki own -p a",
            "-p a keys rotate --pki own",
            "-p a token create --server --pki own",
        ] {
            says(line, 1, "not on the local cluster `a`");
        }
        says(
            "backup save b --key-file key --kubeconfig own/far.conf",
            1,
            "run this on a server",
        );
        says("backup save b --key-file key --pki typo", 1, "typo/admin.conf");
        for command in [
            "status",
            "why",
            "dashboard",
            "service web",
            "image list",
            "token list",
            "doctor",
        ] {
            says(&format!("{command} --context typo"), 1, "typo");
        }
        says(
            "addons enable typo --context trireme",
            1,
            "`trireme addons list --context trireme`",
        );
    });
}
