use super::headings::{HEADINGS, matching};
use super::help::GROUPS;
use super::{Cli, Command, Invocation, examples, tips, tree};
use clap::Parser as _;
use clap::error::ErrorKind;
use std::collections::BTreeMap;
use std::ffi::OsString;
use trireme_config::aliases::{self, ALIASES};
use trireme_local::choice;
use trireme_local::needs::{Purpose, Subject, Visit};

/// Commands that show text in a form of its own: a log, a script, or the steps of a check.
const WITHOUT_JSON: [&str; 3] = ["logs", "completion", "backup verify"];
/// Commands that show something about this program or this machine, not about one cluster.
const WITHOUT_CLUSTER: [&str; 6] = [
    "completion",
    "version",
    "profile list",
    "profile defaults get",
    "profile defaults view",
    "doctor",
];

/// Returns the visible commands below `command`, each with the words that lead to it.
pub fn all<'a>(command: &'a clap::Command, path: &str) -> Vec<(String, &'a clap::Command)> {
    let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    let with_children = |command: &'a clap::Command| {
        let path = format!("{path} {}", command.get_name()).trim().to_owned();
        [all(command, &path), vec![(path, command)]].concat()
    };
    visible.flat_map(with_children).collect()
}

#[test]
fn the_command_line_is_sound() {
    tree().debug_assert();
}

#[test]
fn everything_behind_kvstore_is_left_to_the_store() {
    let arguments = ["--name=m1", "-version", "--help", "-V", "word", "--pki"];
    let parsed = Cli::try_parse_from(["trireme", "kvstore"].into_iter().chain(arguments));
    let Command::Kvstore(options) = parsed.expect("anything goes").command else {
        panic!("another command");
    };
    assert_eq!(options.arguments, arguments);
}

#[test]
fn the_help_has_each_command_in_one_group() {
    let program = tree();
    let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
    let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
    let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
    visible.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, visible);
    let page = tree().render_help().to_string();
    assert!(page.contains("Local clusters:\n  up "), "{page}");
    assert!(
        page.contains("--version") && page.contains("TRIREME_LOG"),
        "{page}"
    );
}

#[test]
fn long_lists_of_flags_have_headings() {
    let program = tree();
    for (path, command) in all(&program, "") {
        let flags = command
            .get_arguments()
            .filter(|flag| flag.get_help_heading().is_none());
        let names: Vec<_> = flags.filter_map(clap::Arg::get_long).collect();
        assert!(names.len() <= 12, "{path}: add some of {names:?} to headings.rs");
    }
}

#[test]
fn headings_name_only_flags_that_exist() {
    let program = tree();
    let commands: BTreeMap<_, _> = all(&program, "").into_iter().collect();
    for heading in HEADINGS {
        for pattern in heading.flags {
            let flags = heading
                .commands
                .iter()
                .flat_map(|path| matching(commands[*path], pattern));
            assert_ne!(flags.count(), 0, "{}: {pattern}", heading.title);
        }
    }
}

#[test]
fn a_help_page_has_options_then_headings_then_notes_then_examples() {
    let help = tree().try_get_matches_from(["trireme", "history", "--help"]);
    let page = help.expect_err("the help").to_string();
    let parts = [
        "Options:",
        "--change",
        "Filters:",
        "--since",
        "Cluster selection:",
        "A TIME is",
        "Examples:",
    ];
    assert!(
        parts.map(|part| page.find(part).expect(part)).is_sorted(),
        "{page}"
    );
}

#[test]
fn every_command_that_runs_has_examples_of_itself() {
    let program = tree();
    let mut examples = examples::all();
    for (path, command) in all(&program, "") {
        if command.has_subcommands() && command.get_arguments().next().is_none() {
            continue;
        }
        let lines = examples.remove(path.as_str()).unwrap_or_default();
        assert!(
            lines.contains(&format!("trireme {path}")),
            "examples.txt lacks `{path}`"
        );
    }
    assert!(examples.is_empty(), "these commands don't exist: {examples:?}");
}

#[test]
fn commands_that_show_something_take_the_same_flags() {
    let program = tree();
    let mut showing = 0;
    for (path, command) in all(&program, "") {
        let flag = |long| command.get_arguments().find(|flag| flag.get_long() == Some(long));
        let profile = flag("profile");
        let output = flag("output");
        if let Some(profile) = profile {
            assert_eq!(profile.get_short(), Some('p'), "{path}");
            assert_eq!(profile.get_env(), Some("TRIREME_PROFILE".as_ref()), "{path}");
        }
        if let Some(output) = output {
            assert_eq!(output.get_short(), Some('o'), "{path}");
            let values = output.get_possible_values();
            assert_eq!(
                values.iter().map(|value| value.get_name()).collect::<Vec<_>>(),
                ["text", "json"],
                "{path}"
            );
        }
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        let shows = ["List ", "Show ", "Print ", "Check "]
            .iter()
            .any(|verb| about.starts_with(verb));
        if shows && !command.has_subcommands() {
            assert_eq!(output.is_none(), WITHOUT_JSON.contains(&&*path), "-o of {path}");
            assert_eq!(
                profile.is_none(),
                WITHOUT_CLUSTER.contains(&&*path),
                "-p of {path}"
            );
            showing += 1;
        }
    }
    assert!(showing >= 15, "only {showing} commands were found");
}

#[test]
fn commands_that_act_on_any_cluster_select_it_with_the_same_flags() {
    // These set up, check or repair the machine that they run on.
    let machine_commands = [
        "init",
        "join",
        "leave",
        "doctor",
        "backup restore",
        "kubeadm import",
        "keys",
        "server rejoin",
        "server reset-quorum",
    ];
    let program = tree();
    for (path, command) in all(&program, "") {
        let has = |long| command.get_arguments().any(|flag| flag.get_long() == Some(long));
        let flags = ["profile", "kubeconfig", "context", "pki"].map(has);
        if flags[1..].contains(&true) && !machine_commands.contains(&&*path) && !path.starts_with("run ") {
            assert_eq!(flags, [true; 4], "{path}");
        }
    }
}

#[test]
fn a_url_is_not_taken_for_a_path() {
    let read = |line: &str| super::read(["trireme"].into_iter().chain(line.split(' ')).map(Into::into));
    for line in [
        "backup schedule --every 6h --key-file k --folder @",
        "backup save @",
        "export @",
        "init --server-data @",
        "init --history-directory @",
        "server --pki p --address 10.0.0.1 --data @",
        "upgrade --binary @",
    ] {
        let error = read(&line.replace('@', "s3://bucket/x")).expect_err(line);
        assert!(error.to_string().contains("not a URL"), "{line}: {error}");
        read(&line.replace('@', "./s3://bucket/x")).expect(line);
    }
    read("restore s3://bucket/x").expect("a bucket");
    read("restore https://host/x").expect_err("no bucket");
    read("init --container-runtime-endpoint unix:///run/c.sock --store https://s:2379").expect("URLs");
}

fn words(line: &str) -> Vec<OsString> {
    ["trireme"]
        .into_iter()
        .chain(line.split_whitespace())
        .map(Into::into)
        .collect()
}

fn read(line: &str) -> Invocation {
    super::read(words(line).into_iter()).expect(line)
}

#[test]
fn each_alias_leads_to_the_help_of_its_command() {
    for (alias, command) in ALIASES {
        let flag = if *alias == "server" { "--pki=p" } else { "" };
        let line = aliases::resolve(words(&format!("{alias} {flag} --help")));
        let help = tree().try_get_matches_from(line).expect_err(alias);
        assert_eq!(help.kind(), ErrorKind::DisplayHelp, "{alias}");
        let path = command.trim_end_matches(" --server");
        assert!(
            help.to_string().contains(&format!("Usage: trireme {path} ")),
            "{help}"
        );
    }
}

#[test]
fn a_profile_may_stand_before_a_command_or_between_its_words() {
    for line in [
        "-p ha node list",
        "node -p ha list",
        "node list -p ha",
        "--profile=ha node list",
    ] {
        let Command::Local(trireme_local::cli::Command::Node(trireme_local::cli::Node::List(shown))) =
            read(line).command
        else {
            panic!("another command");
        };
        assert_eq!(shown.selected.profile, "ha", "{line}");
    }
    for line in [
        "keys -p ha list",
        "-p ha ssh -- mkdir -p x",
        "-p ha kubectl patch -p x",
        "-p x status -p ha",
        "-p x -p ha ip",
    ] {
        let arguments = read(line).arguments;
        assert_eq!(arguments.get_one("profile"), Some(&"ha".to_owned()), "{line}");
    }
}

#[test]
fn a_configuration_file_is_read_wherever_its_command_stands() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "pki: p\naddress: 10.0.0.1\n").unwrap();
    for command in ["server", "run server"] {
        let line = format!("{command} --config {}", file.path().display());
        let Command::Run(trireme_config::flags::Command::Server(server)) = read(&line).command else {
            panic!("another command");
        };
        assert_eq!(server.address.to_string(), "10.0.0.1");
    }
}

/// A command that asked for a cluster without these flags couldn't select one, and the reverse would panic.
#[test]
fn a_command_selects_a_cluster_exactly_if_it_has_the_flags() {
    let program = tree();
    let commands: BTreeMap<_, _> = all(&program, "").into_iter().collect();
    let mut checked = 0;
    for (path, lines) in examples::all() {
        let line = lines
            .lines()
            .find_map(|line| line.split_once(&format!("trireme {path}")));
        let typed = crate::manual::documentation::words(&format!("trireme {path}{}", line.expect(path).1));
        let cli = crate::manual::documentation::parse(&typed).expect(path);
        let selects = !matches!(
            super::needs::of(&cli.command).cluster,
            Subject::Nothing | Subject::ThisMachine(_)
        );
        let has_flag = commands[path]
            .get_arguments()
            .any(|flag| flag.get_id() == "profile");
        assert_eq!(selects, has_flag, "{path}");
        checked += 1;
    }
    assert!(checked > 80, "only {checked} commands were found");
}

#[test]
fn a_command_for_this_machine_names_the_one_for_a_local_cluster() {
    for (line, remedy) in [
        ("doctor -p a", "`trireme status -p a`"),
        (
            "-p a backup key",
            "`trireme backup save BACKUP -p a --key-file FILE`",
        ),
        ("-p a server remove m1", "`trireme node delete -p a NAME`"),
        ("-p a leave", "not on the local cluster `a`"),
        ("-p a token create --server", "not on the local cluster `a`"),
    ] {
        let Invocation { needs, arguments, .. } = read(line);
        let refusal = choice::make(&needs, &arguments).expect_err(line).to_string();
        assert!(refusal.contains(remedy), "{line}: {refusal}");
    }
}

#[test]
fn a_sandbox_gets_the_files_that_a_command_names() {
    for (line, path) in [
        ("cp own 1:/there", "own"),
        ("node cp 1:/there own", "own"),
        ("node mount own:/there", "own"),
        ("backup save own", "own"),
        ("chaos run", "chaos-report"),
    ] {
        assert_eq!(
            read(line).needs.client.paths,
            [std::path::Path::new(path)],
            "{line}"
        );
    }
    assert_eq!(read("mount a:/b").needs.client.purpose, Purpose::Mount);
    assert_eq!(read("image load f").needs.visit, Visit::Outside);
    assert_eq!(read("image ls").needs.visit, Visit::Inside);
}

#[test]
fn an_unknown_command_suggests_the_nearest_verb() {
    let tip = |line: &str| {
        let error = Cli::try_parse_from(words(line)).expect_err(line);
        tips::add(error, &words(line)).to_string()
    };
    assert!(tip("restor").contains("'backup restore'"));
    assert!(tip("shh").contains("'node ssh'"));
    assert!(tip("kill").contains("'fault kill'"));
    assert!(tip("statsu").contains("'status'") && !tip("statsu").contains("'node "));
    assert!(!tip("node kill").contains("'fault kill'"));
}
