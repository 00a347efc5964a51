//! Makes the commands in advice name their cluster. A cluster doesn't know what its users call it, so its
//! diagnosis can't do that.

use std::sync::OnceLock;

#[rustfmt::skip]
const FOR_ANY_CLUSTER: &[&str] = &[
    "status", "why", "history", "undo", "dashboard", "service", "image", "addons", "apply", "token",
    "backup save", "backup list", "backup verify", "backup schedule", "backup key",
    "remove", "keys rotate", "keys revoke", "keys unrevoke", "server list",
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

/// The flags with which each program selects the cluster. They are empty if it needs none.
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
    words.iter().map(quote).collect::<Vec<_>>().join(" ")
}

impl Names {
    fn in_text(&self, text: &str) -> String {
        let mut parts: Vec<_> = text.split('`').map(str::to_owned).collect();
        for index in (1..parts.len() - 1).step_by(2) {
            if let Some(deletion) = self.local_deletion(&parts[index]) {
                parts[index] = deletion;
                parts[index + 1] = parts[index + 1].trim_start_matches(" on a server").to_owned();
            }
            // A command to run "on a server" can't use this machine's kubeconfig.
            if !parts[index + 1].starts_with(" on ") {
                parts[index] = self.in_command(&parts[index]);
            }
        }
        parts.join("`")
    }

    /// Returns what replaces `trireme remove` in a local cluster, whose profile must forget the machine too.
    fn local_deletion(&self, line: &str) -> Option<String> {
        let words: Vec<_> = line.split(' ').filter(|word| *word != "--server").collect();
        match words[..] {
            ["trireme", "remove", name] if self.is_local => Some(format!("trireme node delete {name}")),
            _ => None,
        }
    }

    fn in_command(&self, line: &str) -> String {
        let has = |flag| line.split([' ', '=']).any(|word| word == flag);
        match line.split_once(' ') {
            _ if self.trireme.is_empty() || has("--context") || has("--kubeconfig") => line.to_owned(),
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
        let only = Names {
            trireme: Vec::new(),
            kubectl: Vec::new(),
            is_local: true,
        };
        assert_eq!(
            only.in_text("Run `trireme remove w1` on a server, and `kubectl get nodes`."),
            "Run `trireme node delete w1`, and `kubectl get nodes`."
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
