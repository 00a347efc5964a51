//! Fetches kubeadm's programs, and packs their images.

use crate::{conda, shell};
use std::path::PathBuf;
use std::process::Command;

/// The newest versions in conda-forge. The two scripts name them too.
const PACKAGES: [&str; 3] = ["kubernetes=1.34.3", "etcd=3.4.16", "coredns=1.8.4"];
const IMAGES: &str = include_str!("kubeadm-images.sh");

/// Returns the directory with the programs in `conda/`, and their images in `images.tar`.
pub fn programs() -> anyhow::Result<PathBuf> {
    let directory = shell::cache()?
        .join("kubeadm")
        .join(PACKAGES.join("_").replace('=', "-"));
    if !directory.join("images.tar").exists() {
        conda::install(&directory.join("conda"), &PACKAGES)?;
        let mut pack = Command::new("sh");
        shell::output(
            pack.args(["-ec", IMAGES, "sh", "conda/bin"])
                .current_dir(&directory),
        )?;
    }
    Ok(directory)
}
