//! Generates the reference pages of the manual, and fails if the files in `docs` differ.
//!
//! With `TRIREME_REFERENCE=write`, the pages are written instead of compared.

mod commands;
mod configuration;
mod flags;
mod markdown;

use std::path::Path;

const REGENERATE: &str = "TRIREME_REFERENCE=write cargo test -p trireme --bin trireme cli::reference";

#[test]
fn the_reference_pages_are_up_to_date() {
    let docs = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("set by cargo")).join("../docs");
    let mut program = super::tree();
    program.build();
    for (name, blocks) in [
        ("commands.md", commands::page(&program)),
        ("configuration.md", configuration::page(&program)),
    ] {
        let body = blocks.join("\n\n");
        let page = format!("{body}\n\n<!-- Don't edit this page. To regenerate it: {REGENERATE} -->\n");
        let path = docs.join(name);
        if std::env::var("TRIREME_REFERENCE").is_ok_and(|mode| mode == "write") {
            std::fs::write(&path, &page).expect(name);
        }
        let is_current = std::fs::read_to_string(&path).expect(name) == page;
        assert!(is_current, "docs/{name} is out of date; run `{REGENERATE}`");
    }
}
