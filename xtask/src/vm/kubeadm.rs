//! Fetches kubeadm's programs, and packs their images.

use crate::{shell, tools};
use std::path::PathBuf;
use std::process::Command;

const IMAGES: &str = include_str!("kubeadm-images.sh");

/// Returns the directory with the programs in `conda/`, and their images in `images.tar`.
pub fn programs() -> anyhow::Result<PathBuf> {
    let directory = tools::KUBEADM.directory()?;
    if !directory.join("images.tar").exists() {
        let mut pack = Command::new("sh");
        shell::output(
            pack.args(["-ec", IMAGES, "sh", "conda/bin"])
                .current_dir(&directory),
        )?;
    }
    Ok(directory)
}
