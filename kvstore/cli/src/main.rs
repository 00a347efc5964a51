//! A standalone binary for a store member: `kvstore FLAGS` is the same as `trireme kvstore FLAGS`.

use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    kvstore_cli::main("kvstore", &arguments)
}
