//! Checks that the files which `ARCHITECTURE.md` lists for a directory exist.

use std::path::Path;

const HEADING: &str = "### Directories with a file for each subject";

#[test]
fn the_map_lists_only_files_that_exist() {
    let root = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("..");
    let page = std::fs::read_to_string(root.join("ARCHITECTURE.md")).unwrap();
    let section = page.split_once(HEADING).unwrap().1.split("\n#").next().unwrap();
    let rows: Vec<_> = section.lines().filter(|line| line.starts_with("| `")).collect();
    assert!(!rows.is_empty());
    for row in rows {
        let mut words = row.split('`').skip(1).step_by(2);
        let directory = root.join(words.next().unwrap());
        for name in words {
            let file = directory.join(name);
            assert!(
                file.is_file() || file.with_extension("rs").is_file(),
                "{name} in {row}"
            );
        }
    }
}
