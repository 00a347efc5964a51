use super::rule::{self, Context, DefaultCluster, Facts, Flags, Machine, Place, Warning};
use crate::needs::{Instead, Usage};

const MACHINE: Usage = Usage::Machine(Instead::Nothing);

/// `$NAME` stands for `TRIREME_PROFILE`.
fn flags(line: &str) -> Flags {
    let value = |prefix: &str| {
        line.split(' ')
            .find_map(|word| Some(word.strip_prefix(prefix)?.to_owned()))
    };
    Flags {
        source: trireme_config::kubeconfig::Source {
            file: value("--kubeconfig=").map(Into::into),
            context: value("--context="),
        },
        pki: value("--pki=").map(Into::into),
        profile: value("-p=").or_else(|| value("$")),
        is_profile_binding: value("-p=").is_some(),
    }
}

/// `NAME>PLACE` is a context, and where it leads. One before `sudo` is the invoking user's.
fn facts(line: &str) -> Facts {
    let mut facts = Facts {
        machine: Machine::Nothing,
        default: DefaultCluster::Absent,
        context: None,
        before_sudo: None,
    };
    for word in line.split_whitespace() {
        match word {
            "server" => facts.machine = Machine::Server,
            "worker" => facts.machine = Machine::Member,
            "sudo" => facts.before_sudo = facts.context.take(),
            "inside" => facts.context.as_mut().unwrap().has_machine = true,
            "keys" => facts.machine = Machine::HasKeys,
            "unreadable" => facts.machine = Machine::Unreadable,
            "local" => facts.default = DefaultCluster::OfRoot,
            "sandboxed" => facts.default = DefaultCluster::Sandboxed,
            context => {
                let (name, place) = context.split_once('>').unwrap();
                facts.context = Some(Context {
                    name: (name != "damaged").then(|| name.to_owned()),
                    has_machine: place == "machine",
                    leads_to: match place {
                        "far" => Place::Elsewhere,
                        "machine" => Place::Machine,
                        name => Place::Local(name.to_owned()),
                    },
                });
            }
        }
    }
    facts
}

#[rustfmt::skip]
const CASES: &[(Usage, &str, &str, &str)] = &[
    // Defaults.
    (Usage::User, "", "server local prod>far", "--context prod"),
    (Usage::User, "", "server local damaged>far", ""),
    (Usage::User, "", "server local", "machine"),
    (Usage::User, "", "local", "-p trireme"),
    (Usage::Administrator, "", "local prod>far", "-p trireme, not current"),
    (Usage::Administrator, "", "local trireme>far", "-p trireme, not current"),
    (Usage::Administrator, "", "local trireme-a>a", "-p trireme, not current"),
    (Usage::Administrator, "", "local ann>trireme", "-p trireme"),
    (Usage::Administrator, "", "server local trireme>trireme", "machine, not current"),
    (Usage::Administrator, "", "server prod>machine", "machine"),
    (Usage::Administrator, "", "server trireme-a>a inside", "machine"),
    (Usage::Administrator, "", "unreadable local", "machine"),
    (Usage::Administrator, "", "unreadable sandboxed", "-p trireme"),
    (Usage::Administrator, "", "worker local", "-p trireme"),
    (Usage::Store, "", "local prod>far sudo trireme>trireme", "-p trireme, not current"),
    (Usage::User, "", "server prod>far sudo", "machine, not current"),
    (Usage::Store, "", "prod>far", "-p trireme, not current"),
    (Usage::Images, "", "server local prod>machine", "-p trireme, not current"),
    (Usage::Images, "", "server sandboxed", "machine"),
    (Usage::Services, "", "server local prod>far", "-p trireme, not current"),
    (Usage::Services, "", "server prod>far", "--context prod"),
    (Usage::Services, "", "server", "machine"),
    (Usage::Keys, "", "keys local", "machine"),
    (Usage::Keys, "", "local", "-p trireme"),
    (Usage::Programs, "", "worker local", "machine"),
    (Usage::Programs, "", "keys local", "-p trireme"),
    (MACHINE, "", "server prod>far", "machine, not current"),
    (Usage::Local, "", "server trireme-a>a", "-p trireme, not current"),
    (Usage::Switch, "", "server prod>far", "-p trireme"),
    // A flag's cluster is never replaced by a default.
    (Usage::User, "-p=a", "server prod>far", "-p a"),
    (Usage::User, "$a", "server prod>far", "-p a"),
    (Usage::User, "--pki=k", "prod>far", "--kubeconfig k/admin.conf"),
    (Usage::Store, "--pki=k", "local", "--kubeconfig k/admin.conf"),
    (Usage::Services, "-p=trireme", "prod>far", "-p trireme"),
    (Usage::Images, "--context=typo", "server local damaged>far", "--context typo"),
    // A context keeps its user.
    (Usage::User, "--context=trireme-a", "trireme-a>a", "--context trireme-a"),
    (Usage::Administrator, "--context=trireme-a", "trireme-a>a", "-p a"),
    (Usage::Administrator, "--context=ann", "ann>a", "--context ann"),
    (Usage::Administrator, "--context=ann", "server ann>machine", "--context ann"),
    (Usage::Administrator, "--kubeconfig=f", "trireme-a>a", "--kubeconfig f"),
    // Files are used only for their own cluster.
    (Usage::Store, "--context=prod", "server prod>machine", "machine"),
    (Usage::Store, "--context=prod", "server prod>far", "--context prod"),
    (Usage::Programs, "--kubeconfig=f", "server prod>far", "refused"),
    (Usage::Programs, "--kubeconfig=f", "server damaged>far", "refused"),
    (Usage::Programs, "--kubeconfig=f", "server trireme-a>a", "-p a"),
    (Usage::Keys, "--context=prod", "server prod>far", "refused"),
    (MACHINE, "--context=prod", "server prod>machine", "machine"),
    (MACHINE, "--context=trireme", "server trireme>trireme", "refused"),
    (MACHINE, "-p=a", "server", "refused"),
    // Flags that disagree.
    (MACHINE, "$a", "server", "machine, ignoring"),
    (Usage::User, "-p=a --context=ann", "ann>a", "--context ann"),
    (Usage::User, "-p=a --context=prod", "prod>far", "--context prod, ignoring"),
    (Usage::Store, "-p=a --pki=k", "", "-p a, ignoring"),
    (Usage::Store, "$a --pki=k", "", "-p a, ignoring"),
    (Usage::KeyChanges, "", "local", "-p trireme"),
    (Usage::KeyChanges, "", "server local", "machine"),
    (Usage::KeyChanges, "-p=a", "server", "-p a"),
    (Usage::KeyChanges, "-p=a --pki=k", "server", "refused"),
    (Usage::KeyChanges, "$a", "server", "machine, ignoring"),
    (Usage::KeyChanges, "$a", "local", "-p a"),
    (Usage::KeyChanges, "--context=prod", "server prod>far", "refused"),
    (Usage::Keys, "-p=a --pki=k", "", "--kubeconfig k/admin.conf, ignoring"),
];

#[test]
fn flags_and_the_machine_decide_on_the_cluster() {
    for (usage, given, found, expected) in CASES {
        let outcome = rule::choose(&flags(given), *usage, &facts(found)).map(|choice| {
            let cluster = choice.cluster.flags().join(" ");
            cluster.replace("--kubeconfig /etc/trireme/admin.conf", "machine")
                + match choice.warning {
                    Some(Warning::NotCurrent { .. }) => ", not current",
                    Some(Warning::Ignored { .. }) => ", ignoring",
                    None => "",
                }
        });
        assert_eq!(
            outcome.as_deref().unwrap_or("refused"),
            *expected,
            "{usage:?} `{given}` with {found}"
        );
    }
}

#[test]
fn advice_names_its_cluster_unless_there_is_only_one() {
    for (given, found, is_obvious) in [
        ("", "local trireme>trireme", true),
        ("", "server", true),
        ("", "server local", false),
        ("", "prod>far", false),
        ("-p=a", "trireme-a>a", false),
    ] {
        assert_eq!(
            rule::is_obvious(&flags(given), &facts(found)),
            is_obvious,
            "`{given}` with {found}"
        );
    }
}
