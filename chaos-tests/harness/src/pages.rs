//! Types the commands of the documentation word for word. Only placeholders are filled in.

use crate::machine::Machine;
use crate::paths;
use crate::wait::until;
use anyhow::{Context as _, ensure};

/// Every response of the image `trireme/hello` contains this text.
pub const GREETING: &str = "Hello, world!";

/// A line of a `console` block.
#[derive(Debug, PartialEq)]
pub struct Typed {
    /// The machine in the prompt, or `None` for a bare prompt.
    pub machine: Option<String>,
    /// The command. One with the prompt `#` has `sudo` in front.
    pub command: String,
    /// The lines that the page types into the command.
    pub input: String,
    /// Whether the page shows the greeting of `trireme/hello` as the command's output.
    pub greets: bool,
}

/// The text below each heading of the second level. The text before the first one has the heading "".
pub fn sections(page: &str) -> Vec<(String, String)> {
    let text = format!("\n{}", Page::read(page).0);
    let section = |part: &str| {
        let (heading, text) = part.split_once('\n').expect("text below a heading");
        (heading.to_owned(), text.to_owned())
    };
    text.split("\n## ").map(section).collect()
}

pub fn section(page: &str, heading: &str) -> String {
    let section = sections(page).into_iter().find(|(found, _)| found == heading);
    let (_, text) = section.unwrap_or_else(|| panic!("{page} has no section {heading:?}"));
    text
}

/// The commands of a section, which must have some.
pub fn commands(page: &str, heading: &str) -> Vec<Typed> {
    let commands = parse(&section(page, heading));
    assert!(!commands.is_empty(), "{page} has no commands below {heading:?}");
    commands
}

fn parse(section: &str) -> Vec<Typed> {
    let blocks = section.split("```console\n").skip(1);
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| line.trim() != "```"));
    let mut commands: Vec<Typed> = Vec::new();
    for line in lines {
        let (prompt, text) = line.split_once(' ').unwrap_or_default();
        let command = text.split("  #").next().unwrap_or_default().trim();
        let (machine, command) = match (prompt.strip_suffix('$'), prompt.strip_suffix('#')) {
            (Some(machine), _) => (machine, command.to_owned()),
            (_, Some(machine)) => (machine, format!("sudo {command}")),
            _ => {
                // A shell in a pod has a space between its name and the `$`.
                if let (Some(input), Some(last)) = (text.strip_prefix("$ "), commands.last_mut()) {
                    last.input.extend([input, "\n"]);
                }
                if let Some(last) = commands.last_mut() {
                    last.greets |= line.starts_with(GREETING);
                }
                continue;
            }
        };
        commands.push(Typed {
            machine: Some(machine.to_owned()).filter(|name| !name.is_empty()),
            command,
            input: String::new(),
            greets: false,
        });
    }
    commands
}

/// A page whose tables and text have commands.
pub struct Page(String);

impl Page {
    pub fn read(page: &str) -> Self {
        Self(std::fs::read_to_string(paths::repository(page)).expect(page))
    }

    /// Joins `spans`, and puts `value` in the place of `FILE`, `NAME` or `DIRECTORY`.
    ///
    /// # Errors
    /// When a span is neither a code span of the page nor a whole command in one of its blocks.
    pub fn quote(&self, spans: &[&str], value: &str) -> anyhow::Result<String> {
        for span in spans {
            let forms = [format!("`{span}`"), format!("$ sudo {span}\n")];
            ensure!(
                forms.iter().any(|form| self.0.contains(form)),
                "the page lacks `{span}`"
            );
        }
        let words = spans.iter().flat_map(|span| span.split(' '));
        let words = words.map(|word| match word {
            "FILE" | "NAME" | "DIRECTORY" => value,
            word => word,
        });
        Ok(words.collect::<Vec<_>>().join(" "))
    }

    /// Types a [quoted](Self::quote) command with sudo, and returns its output.
    ///
    /// # Errors
    /// When the page lacks the command, or the command fails.
    pub fn type_on(&self, machine: &Machine, spans: &[&str], value: &str) -> anyhow::Result<String> {
        machine.enter(&format!("sudo {}", self.quote(spans, value)?))
    }

    /// Like [`Self::type_on`], for a command that must fail.
    /// `status` is a comparison of `test`, such as `= 4`.
    ///
    /// # Errors
    /// When the page lacks the command, or the command has another exit status.
    pub fn fail_on(
        &self,
        machine: &Machine,
        spans: &[&str],
        value: &str,
        status: &str,
    ) -> anyhow::Result<String> {
        let command = self.quote(spans, value)?;
        machine.enter(&format!("set +e; sudo {command}; test $? {status}"))
    }
}

/// Types commands, and takes the values of placeholders from the output of earlier ones.
#[derive(Default)]
pub struct Reader {
    pub server_token: Option<String>,
    pub node_token: Option<String>,
    last_output: String,
}

impl Reader {
    /// Types each command on the machine that its prompt names, or else on all machines.
    ///
    /// # Errors
    /// When a command fails.
    pub fn follow(&mut self, commands: &[Typed], machines: &[Machine]) -> anyhow::Result<()> {
        for typed in commands {
            let is_named =
                |machine: &&Machine| typed.machine.as_ref().is_none_or(|name| name == machine.name());
            let named: Vec<&Machine> = machines.iter().filter(is_named).collect();
            ensure!(!named.is_empty(), "there is no machine for {typed:?}");
            for machine in named {
                if typed.command.starts_with("kubectl exec") {
                    wait_for_old_pods(machine)?;
                }
                let output = self.type_with_input(machine, &typed.command, &typed.input)?;
                ensure!(
                    !typed.greets || output.contains(GREETING),
                    "no pod has responded to {typed:?}"
                );
            }
        }
        Ok(())
    }

    /// Types one command, and returns its output.
    ///
    /// # Errors
    /// When the command fails.
    pub fn type_on(&mut self, machine: &Machine, command: &str) -> anyhow::Result<String> {
        self.type_with_input(machine, command, "")
    }

    fn type_with_input(&mut self, machine: &Machine, command: &str, input: &str) -> anyhow::Result<String> {
        self.last_output = machine.enter_with_input(&self.fill_in(command)?, input)?;
        if command.contains("trireme init") || command.ends_with("trireme kubeadm import") {
            let token = |is_server| {
                let mut joins = self.last_output.lines().filter(|line| line.contains("--token"));
                let join = joins.find(|line| line.contains("--server") == is_server)?;
                join.split_whitespace().last().map(str::to_owned)
            };
            (self.server_token, self.node_token) = (token(true), token(false));
        }
        Ok(self.last_output.clone())
    }

    /// Replaces the placeholders `TOKEN` and `ID`.
    ///
    /// # Errors
    /// When no earlier command has printed a value.
    pub fn fill_in(&self, command: &str) -> anyhow::Result<String> {
        if let Some(start) = command.strip_suffix(" ID") {
            // `token list` has run just before, and any of its tokens will do.
            let row = self.last_output.lines().last();
            let id = row.and_then(|row| row.split_whitespace().next());
            return Ok(format!("{start} {}", id.context("no token was listed")?));
        }
        if !command.contains("TOKEN") {
            return Ok(command.to_owned());
        }
        let token = if command.contains("--store") {
            self.last_output.split_whitespace().last()
        } else if command.contains("--server") || command.contains("import --join") {
            self.server_token.as_deref()
        } else {
            self.node_token.as_deref()
        };
        Ok(command.replace("TOKEN", token.context("no token was printed")?))
    }
}

/// Given a Deployment, kubectl picks the pod that has been ready longest, even if a rollout is
/// ending that pod.
fn wait_for_old_pods(machine: &Machine) -> anyhow::Result<()> {
    until("the old pods are gone", || {
        let ending = machine.query("kubectl get pods -o 'jsonpath={..deletionTimestamp}'")?;
        ensure!(ending.trim().is_empty(), "a pod is terminating");
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::{Page, Typed, parse};

    #[test]
    fn only_what_the_page_prints_can_be_quoted() {
        let page = Page("m1$ sudo trireme init\n`--config FILE` or `trireme keys list`".to_owned());
        let command = page.quote(&["trireme init", "--config FILE"], "a.yaml");
        assert_eq!(command.expect("printed"), "trireme init --config a.yaml");
        assert!(page.quote(&["trireme keys"], "").is_err());
    }

    #[test]
    fn prompts_name_the_machine_and_the_account() {
        let page = "Text\n```console\nm1$ sudo trireme init   # a remark\n\n# trireme up\n$ kubectl exec -it hw -- sh\n\
                    hw-6d5f $ get http://hw/\nHello, world!\n```\n$ not a block\n";
        let typed = |machine: Option<&str>, command: &str, input: &str| Typed {
            machine: machine.map(str::to_owned),
            command: command.to_owned(),
            input: input.to_owned(),
            greets: !input.is_empty(),
        };
        assert_eq!(
            parse(page),
            [
                typed(Some("m1"), "sudo trireme init", ""),
                typed(None, "sudo trireme up", ""),
                typed(None, "kubectl exec -it hw -- sh", "get http://hw/\n"),
            ]
        );
    }
}
