//! Compresses each line of `definitions.txt`.

use std::fmt::Write as _;
use std::path::Path;

const DEFINITIONS: &str = "definitions.txt";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={DEFINITIONS}");
    let mut table = String::new();
    for line in std::fs::read_to_string(DEFINITIONS)?.lines() {
        let (name, definition) = line.split_once(' ').ok_or("a line has no definition")?;
        let packed = lz4_flex::block::compress_prepend_size(definition.as_bytes());
        writeln!(table, "({name:?}, b\"{}\"),", packed.escape_ascii())?;
    }
    let file = Path::new(&std::env::var("OUT_DIR")?).join("table.rs");
    Ok(std::fs::write(file, format!("&[{table}]"))?)
}
