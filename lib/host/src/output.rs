//! Tables, JSON, error formatting and broken-pipe handling for command output.

use serde::Serialize;
use std::io::{IsTerminal as _, Write as _};
use std::panic;
use std::process;

/// The exit status that a shell reports for a program killed by SIGPIPE.
const READER_GONE: i32 = 141;

/// Makes the command exit quietly when its standard output is closed, as in `trireme image list | head`.
/// Other failures to write, such as a full disk, are reported as errors.
///
/// Rust programs ignore SIGPIPE, so `println!` panics on a closed pipe.
/// This function handles that panic, because restoring the default signal action would need unsafe code.
pub fn end_with_reader() {
    let usual = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let message = info.payload_as_str().unwrap_or_default();
        if message.starts_with("failed printing to stdout: Broken pipe") {
            process::exit(READER_GONE);
        }
        if let Some(cause) = message.strip_prefix("failed printing to stdout: ") {
            // Standard error may be on the same disk.
            let _ = writeln!(std::io::stderr(), "trireme: failed to write the output: {cause}");
            process::exit(1);
        }
        usual(info);
    }));
}

/// Whether a person reads the output. Otherwise a program may parse it, so its form must not change.
pub fn is_for_person() -> bool {
    std::io::stdout().is_terminal()
}

/// Prints the result of a command for `-o json`.
pub fn print_json(value: &impl Serialize) -> anyhow::Result<()> {
    println!("{}", serde_json::to_string_pretty(value)?);
    Ok(())
}

/// Makes text from a cluster safe for one line of a terminal.
/// Colours are removed, and other characters that could move the cursor or reorder the line are escaped.
pub fn printable(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character == '\u{1b}'
            && let Some(codes) = characters.as_str().strip_prefix('[')
            && let Some(rest) = codes
                .trim_start_matches(|c: char| c.is_ascii_digit() || c == ';')
                .strip_prefix('m')
        {
            characters = rest.chars();
            continue;
        }
        match character {
            '\t' | '\n' => safe.push(' '),
            '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                safe.extend(character.escape_default())
            }
            _ => safe.push(character),
        }
    }
    safe
}

/// Formats rows under a header, with columns as wide as their content.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows: Vec<[String; N]> = std::iter::once(header.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    let mut text = String::new();
    for row in &rows {
        let cells = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:<width$}"));
        text += cells.into_iter().collect::<Vec<_>>().join("   ").trim_end();
        text.push('\n');
    }
    text
}

/// Formats an error and its causes on one line for users, without repeated messages or Rust type names.
pub fn explain(error: &anyhow::Error) -> String {
    let mut texts: Vec<String> = Vec::new();
    for cause in error.chain() {
        // If the cause is a gRPC or Kubernetes status, use only its message and skip the remaining causes.
        let response = cause
            .downcast_ref::<tonic::Status>()
            .map(|status| status.message().to_owned());
        let (text, is_last) = match cause.downcast_ref::<kube::Error>() {
            // Skip this error, because it only wraps its cause.
            Some(kube::Error::Service(_)) => continue,
            Some(kube::Error::Api(status)) => (status.message.clone(), true),
            _ => response.map_or_else(|| (cause.to_string(), false), |message| (message, true)),
        };
        if !texts.iter().any(|known| known.contains(&text)) {
            texts.push(text);
        }
        if is_last {
            break;
        }
    }
    texts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::{explain, printable, table};
    use anyhow::Context as _;

    fn refused() -> std::io::Error {
        std::io::Error::other("Connection refused")
    }

    #[test]
    fn text_from_a_cluster_cannot_control_the_terminal() {
        assert_eq!(printable("\u{1b}[1;32mgrün\u{1b}[0m\nok"), "grün ok");
        assert_eq!(
            printable("\u{1b}[2J\r\u{9b}\u{202e}"),
            r"\u{1b}[2J\r\u{9b}\u{202e}"
        );
    }

    #[test]
    fn columns_are_as_wide_as_their_content() {
        let rows = [["a-long-name", "1"], ["b", ""]].map(|row| row.map(str::to_owned));
        assert_eq!(
            table(["NAME", "N"], rows),
            "NAME          N\na-long-name   1\nb\n"
        );
    }

    #[test]
    fn an_error_is_explained_without_repetitions() {
        let unreachable = anyhow::Error::from(refused()).context("no API server answers");
        let wrapped = kube::Error::Service(unreachable.into());
        let error = Err::<(), _>(wrapped).context("reading the nodes").unwrap_err();
        assert_eq!(
            explain(&error),
            "reading the nodes: no API server answers: Connection refused"
        );
        let status = tonic::Status::from_error(Box::new(refused()));
        assert_eq!(explain(&status.into()), "Connection refused");
    }

    #[test]
    fn the_message_of_an_api_server_is_shown_alone() {
        let status = kube::core::Status::failure("nodes \"a\" not found", "NotFound").with_code(404);
        let error = kube::Error::Api(Box::new(status)).into();
        assert_eq!(explain(&error), "nodes \"a\" not found");
    }
}
