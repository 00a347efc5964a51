use super::headings::{HEADINGS, matching};
use super::help::GROUPS;
use super::{Cli, Command, Listing, examples, flags, tips, tree};
use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser as _};
use std::collections::BTreeMap;
use std::ffi::OsString;
use trireme_machines::cli::Output;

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
pub(super) fn all<'a>(command: &'a clap::Command, path: &str) -> Vec<(String, &'a clap::Command)> {
    let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    let with_children = |command: &'a clap::Command| {
        let path = format!("{path} {}", command.get_name()).trim().to_owned();
        [all(command, &path), vec![(path, command)]].concat()
    };
    visible.flat_map(with_children).collect()
}

#[test]
fn the_command_line_is_sound() {
    Cli::command().debug_assert();
    Cli::with_help().debug_assert();
}

#[test]
fn everything_behind_kvstore_is_left_to_the_store() {
    let arguments = ["--name=m1", "-version", "--help", "-V", "word", "--pki"];
    let parsed = Cli::try_parse_from(["trireme", "kvstore"].into_iter().chain(arguments));
    let Command::Role(flags::Command::Kvstore(options)) = parsed.expect("anything goes").command else {
        panic!("another command");
    };
    assert_eq!(options.arguments, arguments);
}

#[test]
fn the_help_has_each_command_in_one_group() {
    let program = Cli::with_help();
    let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
    let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
    let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
    visible.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, visible);
    let page = Cli::with_help().render_help().to_string();
    assert!(page.contains("Local clusters:\n  up "), "{page}");
    assert!(
        page.contains("--version") && page.contains("TRIREME_LOG"),
        "{page}"
    );
}

#[test]
fn long_lists_of_flags_have_headings() {
    let program = Cli::with_help();
    for (path, command) in all(&program, "") {
        let flags = command
            .get_arguments()
            .filter(|flag| flag.get_help_heading().is_none());
        let names = Vec::from_iter(flags.filter_map(clap::Arg::get_long));
        assert!(names.len() <= 12, "{path}: add some of {names:?} to headings.rs");
    }
}

#[test]
fn headings_name_only_flags_that_exist() {
    let program = Cli::with_help();
    let commands = BTreeMap::from_iter(all(&program, ""));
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
    let help = Cli::with_help().try_get_matches_from(["trireme", "history", "--help"]);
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
    let program = Cli::with_help();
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
    let program = Cli::with_help();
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
                Vec::from_iter(values.iter().map(|value| value.get_name())),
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
    let of_machine = [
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
    let program = Cli::with_help();
    for (path, command) in all(&program, "") {
        let has = |long| command.get_arguments().any(|flag| flag.get_long() == Some(long));
        let flags = ["profile", "kubeconfig", "context", "pki"].map(has);
        if flags[1..].contains(&true) && !of_machine.contains(&&*path) && !path.starts_with("run ") {
            assert_eq!(flags, [true; 4], "{path}");
        }
    }
}

#[test]
fn servers_and_tokens_are_listed_as_json() {
    for line in [
        "trireme server list -p blue -o json",
        "trireme token list -o json",
    ] {
        let listing = Listing::from_matches(&Cli::command().get_matches_from(line.split(' ')));
        assert_eq!(listing.output, Output::Json);
    }
}

#[test]
fn a_url_is_not_taken_for_a_path() {
    let read = |line: &str| Cli::read(["trireme"].into_iter().chain(line.split(' ')).map(Into::into));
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

#[test]
fn doctor_with_a_profile_names_the_commands_for_local_clusters() {
    let has_tip = |line: &str| {
        let words = Vec::from_iter(line.split(' ').map(OsString::from));
        let error = Cli::try_parse_from(&words).expect_err(line);
        tips::add(error, &words)
            .to_string()
            .contains("trireme status -p NAME")
    };
    assert!(has_tip("trireme doctor -p blue"));
    assert!(has_tip("trireme doctor --profile=blue"));
    assert!(!has_tip("trireme doctor -x"));
    assert!(!has_tip("trireme version -p blue"));
}

fn words(line: &str) -> Vec<OsString> {
    ["trireme"]
        .into_iter()
        .chain(line.split_whitespace())
        .map(Into::into)
        .collect()
}

#[test]
fn every_command_and_flag_of_0_3_0_is_parsed() {
    let mut program = Cli::command();
    for entry in include_str!("commands-0.3.0.txt").lines().skip(1) {
        let (path, flags) = entry.split_once(':').unwrap();
        for flag in flags.split_whitespace().chain([""]) {
            let value = if flag.starts_with("--") { "=1" } else { " 1" };
            let line = words(&format!("{path} {flag} --help").replace('=', value));
            assert_eq!(tree::to_original(line.clone()), line);
            match program
                .try_get_matches_from_mut(&line)
                .map_err(|error| error.kind())
            {
                Err(ErrorKind::DisplayHelp) => {}
                Err(ErrorKind::InvalidValue | ErrorKind::ValueValidation) if flag.ends_with('=') => {}
                Ok(_) if path == "kvstore" => {}
                other => panic!("{path} {flag}: {other:?}"),
            }
        }
    }
}

#[test]
fn a_command_runs_under_its_original_name() {
    for (typed, original) in [
        ("backup restore f --copy", "restore f --copy"),
        ("-p node backup restore f", "-p node restore f"),
        ("--profile=a node ssh -- node ip", "--profile=a ssh -- node ip"),
        ("run server --config f", "server --config f"),
        ("profile defaults view", "config view"),
    ] {
        assert_eq!(tree::to_original(words(typed)), words(original));
        assert_eq!(tree::to_visible(words(original)), words(typed));
    }
    for line in [
        "",
        "-p",
        "kubectl run server",
        "run server remove m1",
        "node delete ip",
    ] {
        assert_eq!(tree::to_original(words(line)), words(line));
    }
}

#[test]
fn help_and_errors_show_the_visible_name_of_either_spelling() {
    for (line, usage) in [
        ("restore --help", "backup restore "),
        ("help backup restore", "backup restore "),
        ("import --wrong", "kubeadm import "),
        ("server --help", "server <COMMAND>"),
        ("server --pki p", "run server "),
        ("run server -h", "run server "),
        ("help run server", "run server "),
        ("run", "run <COMMAND>"),
        ("server remove --help", "server remove "),
    ] {
        let words = tree::to_original(words(line));
        let text = Cli::explain(Cli::try_parse_from(&words).expect_err(line), &words).to_string();
        assert!(
            text.contains(&format!("Usage: trireme {usage}")),
            "{line}: {text}"
        );
    }
}

#[test]
fn a_profile_may_stand_between_noun_and_verb() {
    let original = |line: &str| tree::to_original(tree::with_leading_profile(words(line)));
    assert_eq!(original("node -p ha list"), words("-p ha node list"));
    assert_eq!(original("node --profile=ha ssh ls"), words("--profile=ha ssh ls"));
    for line in [
        "",
        "node -p",
        "node list -p ha",
        "kubectl -p ha get",
        "kvstore -p 1",
    ] {
        assert_eq!(original(line), words(line));
    }
}

#[test]
fn an_unknown_command_suggests_the_nearest_verb() {
    let tip = |line: &str| {
        let error = Cli::try_parse_from(words(line)).expect_err(line);
        Cli::explain(error, &words(line)).to_string()
    };
    assert!(tip("restor").contains("'backup restore'"));
    assert!(tip("shh").contains("'node ssh'"));
    assert!(tip("kill").contains("'fault kill'"));
    assert!(tip("statsu").contains("'status'") && !tip("statsu").contains("'node "));
    assert!(!tip("node kill").contains("'fault kill'"));
}
