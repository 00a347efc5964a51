//! Mounts the files of images, read-only.

use crate::client::{Client, blocking};
use crate::error::{Error, Result};
use crate::snapshots::Unpacked;
use proto::containerd::types::Mount;
use rustix::mount::{MountFlags, mount, mount_bind_recursive, mount_remount};
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// The kernel cuts off the options of a mount after one page.
const MAX_OPTIONS_BYTES: usize = 4095;

impl Client {
    /// Mounts an image at `dir`. Its files stay for as long as the image exists, and at least
    /// until a lease expires.
    pub async fn mount(&self, name: &str, dir: &Path) -> Result<()> {
        let leased = self.leased().await?;
        let mounted = leased.mount_shared(name, dir).await;
        if mounted.is_err() {
            leased.release().await;
        }
        mounted
    }

    /// Reads a file of a trusted image, which is mounted at `dir` meanwhile.
    /// The inner error is that of the file.
    pub async fn read_file(&self, name: &str, path: &str, dir: &Path) -> Result<io::Result<Vec<u8>>> {
        let leased = self.leased().await?;
        let content = leased.read_leased(name, path, dir).await;
        leased.release().await;
        content
    }

    /// All mounts of an image share a view, because the `native` snapshotter makes a copy for each.
    async fn mount_shared(&self, name: &str, dir: &Path) -> Result<()> {
        let image = self.unpacked(name).await?;
        let key = format!("trireme-view-{}", image.top);
        let mounts = self.view(&image, &key).await?;
        let dir = dir.to_owned();
        self.keep_with(&image, "/trireme-view", &key).await?;
        blocking(move || mount_all(&mounts, &dir)).await
    }

    async fn read_leased(&self, name: &str, path: &str, dir: &Path) -> Result<io::Result<Vec<u8>>> {
        let image = self.unpacked(name).await?;
        let mounts = self.view(&image, &self.lease).await?;
        let file = dir.join(path);
        let dir = dir.to_owned();
        blocking(move || {
            mount_all(&mounts, &dir)?;
            let content = std::fs::read(file);
            disk::mounts::unmount_below(&dir)?;
            Ok(content)
        })
        .await
    }

    async fn unpacked(&self, name: &str) -> Result<Unpacked> {
        let target = self.target(name).await?;
        self.unpack(self.resolve(&target).await?.manifest).await
    }
}

fn mount_all(mounts: &[Mount], dir: &Path) -> Result<()> {
    for given in mounts {
        if let Err(error) = mount_one(given, &dir.join(given.target.trim_start_matches('/'))) {
            // A bind mount may still be writable.
            disk::mounts::unmount_below(dir)?;
            return Err(Error::Mount(given.r#type.clone(), error));
        }
    }
    Ok(())
}

fn mount_one(given: &Mount, dir: &Path) -> io::Result<()> {
    if given.r#type == "bind" {
        mount_bind_recursive(given.source.as_str(), dir)?;
        return Ok(mount_remount(dir, MountFlags::BIND | MountFlags::RDONLY, "")?);
    }
    let mut options = given.options.join(",");
    // The paths of many layers fit only if an open directory stands for their common part.
    let opened;
    if options.len() > MAX_OPTIONS_BYTES
        && let Some(common) = directory_of_layers(&given.options)
    {
        opened = File::open(common)?;
        options = options.replace(common, &format!("/proc/self/fd/{}", opened.as_raw_fd()));
    }
    if options.len() > MAX_OPTIONS_BYTES {
        return Err(io::ErrorKind::ArgumentListTooLong.into());
    }
    let options = CString::new(options)?;
    Ok(mount(
        given.source.as_str(),
        dir,
        given.r#type.as_str(),
        MountFlags::RDONLY,
        options.as_c_str(),
    )?)
}

/// Returns `DIR` of the option `lowerdir=DIR/2/fs:DIR/1/fs`.
fn directory_of_layers(options: &[String]) -> Option<&str> {
    let layers = options
        .iter()
        .find_map(|option| option.strip_prefix("lowerdir="))?;
    layers.split(':').next()?.rsplitn(3, '/').nth(2)
}
