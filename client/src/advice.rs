//! Makes the commands in advice name their cluster. A cluster doesn't know what its users call it, so its
//! diagnosis can't do that.

use std::sync::OnceLock;

#[rustfmt::skip]
const FOR_ANY_CLUSTER: &[&str] = &[
    "status", "why", "history", "undo", "dashboard", "service", "image", "addons", "apply", "token",
    "backup save", "backup list", "backup verify", "backup schedule", "backup key",
    "remove", "keys rotate", "keys revoke", "keys unrevoke", "server list", "server remove",
];
const FOR_LOCAL_CLUSTERS: &[&str] = &[
    "start",
    "stop",
    "profile unpause",
    "delete",
    "node",
    "logs",
    "fault",
    "snapshot",
];

static NAMES: OnceLock<Names> = OnceLock::new();

/// The flags with which each program selects the cluster.
pub struct Names {
    pub trireme: Vec<String>,
    pub kubectl: Vec<String>,
    pub is_local: bool,
}

/// Until this is called, advice stays as it is.
pub fn set(names: Names) {
    NAMES.get_or_init(|| names);
}

/// Names the cluster in the commands that `text` has in backquotes.
pub fn text(text: &str) -> String {
    NAMES
        .get()
        .map_or_else(|| text.to_owned(), |names| names.in_text(text))
}

/// Names the cluster in one command.
pub fn command(line: &str) -> String {
    NAMES
        .get()
        .map_or_else(|| line.to_owned(), |names| names.in_command(line))
}

/// Joins words for a shell.
pub fn quoted(words: &[String]) -> String {
    let quote = |word: &String| {
        if word
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.@:/".contains(c))
        {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    };
    Vec::from_iter(words.iter().map(quote)).join(" ")
}

impl Names {
    fn in_text(&self, text: &str) -> String {
        let parts = Vec::from_iter(text.split('`'));
        let named = parts.iter().enumerate().map(|(index, part)| {
            // A command to run "on a server" can't use this machine's kubeconfig.
            let is_for_here = parts.get(index + 1).is_some_and(|next| !next.starts_with(" on "));
            if index % 2 == 1 && is_for_here {
                self.in_command(part)
            } else {
                (*part).to_owned()
            }
        });
        Vec::from_iter(named).join("`")
    }

    fn in_command(&self, line: &str) -> String {
        let has = |flag| line.split([' ', '=']).any(|word| word == flag);
        // A local cluster has one command for both kinds of machine.
        if self.is_local
            && let Some(name) = ["trireme remove --server ", "trireme remove "]
                .iter()
                .find_map(|start| line.strip_prefix(start))
            && !name.starts_with('-')
        {
            return self.in_command(&format!("trireme node delete {name}"));
        }
        match line.split_once(' ') {
            _ if has("--context") || has("--kubeconfig") => line.to_owned(),
            Some(("kubectl", rest)) => format!("kubectl {} {rest}", quoted(&self.kubectl)),
            Some(("trireme", rest)) if !has("-p") && !has("--pki") && self.suit(rest) => {
                format!("{line} {}", quoted(&self.trireme))
            }
            _ => line.to_owned(),
        }
    }

    fn suit(&self, command: &str) -> bool {
        let is_among = |commands: &[&str]| commands.iter().any(|words| command.starts_with(words));
        is_among(FOR_ANY_CLUSTER) || (self.is_local && is_among(FOR_LOCAL_CLUSTERS))
    }
}

#[cfg(test)]
mod tests {
    use super::Names;

    #[test]
    fn commands_for_this_machine_name_their_cluster_once() {
        let names = |trireme: [&str; 2], kubectl: [&str; 2], is_local| Names {
            trireme: trireme.map(String::from).into(),
            kubectl: kubectl.map(String::from).into(),
            is_local,
        };
        let local = names(["-p", "a"], ["--context", "trireme-a"], true);
        assert_eq!(
            local.in_text("Run `trireme remove --server NAME`."),
            "Run `trireme node delete NAME -p a`."
        );
        let file = ["--kubeconfig", "my file"];
        let remote = names(file, file, false);
        for (names, text, expected) in [
            (
                &local,
                "run `trireme stop` and `trireme start`",
                "run `trireme stop -p a` and `trireme start -p a`",
            ),
            (
                &local,
                "`kubectl exec p -- ls`",
                "`kubectl --context trireme-a exec p -- ls`",
            ),
            (
                &remote,
                "`trireme why -A` says",
                "`trireme why -A --kubeconfig 'my file'` says",
            ),
        ] {
            assert_eq!(names.in_text(text), expected);
            assert_eq!(names.in_text(expected), expected);
        }
        for text in [
            "`trireme status` on a server",
            "`trireme stop`",
            "`trireme leave`",
            "`trireme backup restore FILE`",
            "kubectl is old",
        ] {
            assert_eq!(remote.in_text(text), text);
        }
    }
}
