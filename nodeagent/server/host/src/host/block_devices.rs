//! Formats, checks, mounts and grows the block devices of local volumes, like
//! `SafeFormatAndMount` in `mount-utils`.
//!
//! A device is formatted only if it is readable, isn't in use, and has no signature that `blkid` knows.

use nodeagent_core::LocalVolume;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::process::{Command, Output};

/// The exit code of blkid(8) if it finds nothing, or can't read the device.
const NO_SIGNATURE: i32 = 2;
/// The exit code of fsck(8) if errors are left.
const UNCORRECTED: i32 = 4;

pub(super) fn mount(volume: &LocalVolume, path: &Path) -> io::Result<()> {
    if disk::is_mount_point(path)? {
        return Ok(());
    }
    let LocalVolume {
        path: device,
        fs_type,
        options,
        read_only,
    } = volume;
    // It becomes part of a program's name.
    if !fs_type
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    {
        return Err(io::Error::other(format!("invalid fsType {fs_type:?}")));
    }
    let device = &Path::new(device).canonicalize()?;
    if is_idle(device)? {
        match (is_blank(device)?, read_only) {
            (true, true) => {
                return Err(io::Error::other(
                    "cannot mount an unformatted disk in read-only mode",
                ));
            }
            (true, false) => format(device, fs_type)?,
            (false, true) => {}
            (false, false) => repair(device)?,
        }
    }
    fs::create_dir_all(path)?;
    // A read-only claim restricts only its pod's bind mount, because a writer may follow.
    let options = format!("defaults,{}", options.join(","));
    let source = device.to_string_lossy();
    run(
        "mount",
        &["-t", fs_type, "-o", options.trim_end_matches(','), &source],
        path,
    )
}

pub(super) fn grow(volume: &LocalVolume, path: &Path) -> io::Result<()> {
    match volume.fs_type.as_str() {
        "ext3" | "ext4" => run("resize2fs", &[], &Path::new(&volume.path).canonicalize()?),
        "xfs" => run("xfs_growfs", &["-d"], path),
        "btrfs" => run("btrfs", &["filesystem", "resize", "max"], path),
        other => Err(io::Error::other(format!(
            "resize of format {other} is not supported"
        ))),
    }
}

/// Whether nothing holds the device, such as a mount or a RAID. Fails if it can't be read.
fn is_idle(device: &Path) -> io::Result<bool> {
    match rustix::fs::open(device, OFlags::EXCL | OFlags::CLOEXEC, Mode::empty()) {
        Err(Errno::BUSY) => Ok(false),
        opened => File::from(opened?)
            .read_exact(&mut vec![0; 128 << 10])
            .map(|()| true),
    }
}

fn is_blank(device: &Path) -> io::Result<bool> {
    // A partition's entry in its disk's table says nothing about its content.
    let probed = output("blkid", &["-p", "--no-part-details"], device)?;
    match probed.status.code() {
        Some(0) => Ok(false),
        Some(NO_SIGNATURE) if probed.stderr.is_empty() => Ok(true),
        _ => Err(failure("blkid", &probed)),
    }
}

fn format(device: &Path, fs_type: &str) -> io::Result<()> {
    tracing::info!(device = %device.display(), fs_type, "formatting the blank device of a local volume");
    let arguments: &[&str] = if fs_type.starts_with("ext") {
        &["-F", "-m0"]
    } else {
        &[]
    };
    run(&format!("mkfs.{fs_type}"), arguments, device)
}

/// As in the kubelet, a device that can't be checked is mounted all the same.
fn repair(device: &Path) -> io::Result<()> {
    match output("fsck", &["-a"], device) {
        Ok(checked) if checked.status.code() == Some(UNCORRECTED) => return Err(failure("fsck", &checked)),
        Ok(_) => {}
        Err(error) => tracing::warn!(%error, "failed to check {}", device.display()),
    }
    Ok(())
}

fn run(program: &str, arguments: &[&str], path: &Path) -> io::Result<()> {
    let output = output(program, arguments, path)?;
    if output.status.success() {
        Ok(())
    } else {
        Err(failure(program, &output))
    }
}

/// These programs have no timeout, because killing one may damage the file system.
fn output(program: &str, arguments: &[&str], path: &Path) -> io::Result<Output> {
    let output = Command::new(program).args(arguments).arg(path).output();
    output.map_err(|error| io::Error::new(error.kind(), format!("failed to start {program}: {error}")))
}

fn failure(program: &str, output: &Output) -> io::Error {
    let text = String::from_utf8_lossy(&output.stderr).trim().replace('\n', " ");
    io::Error::other(format!("{program} failed ({}): {text}", output.status))
}

#[cfg(test)]
mod tests {
    use super::{File, LocalVolume, Path, format, fs, is_blank, mount, output, run};

    /// Returns a disk of 2 MiB with one blank partition.
    fn partitioned() -> Vec<u8> {
        let mut disk = vec![0; 2 << 20];
        disk[450..462].copy_from_slice(&[0x83, 0, 0, 0, 8, 0, 0, 0, 0, 15, 0, 0]);
        disk[510..512].copy_from_slice(&[0x55, 0xaa]);
        disk
    }

    #[test]
    fn as_root_a_partition_is_blank_until_it_has_a_file_system() {
        let image = tempfile::NamedTempFile::new().unwrap();
        fs::write(image.path(), partitioned()).unwrap();
        let attached = output("losetup", &["-fP", "--show"], image.path()).unwrap();
        let name = str::from_utf8(&attached.stdout).unwrap().trim();
        let disk = Path::new(name);
        let partition = format!("{name}p1");
        // The kernel may not read partition tables by itself.
        let scanned = run("partx", &["-u"], disk);
        // The device is freed when its last user is gone, even if the test fails.
        let _open = File::open(disk).unwrap();
        run("losetup", &["-d"], disk).and(scanned).unwrap();
        assert!(!is_blank(disk).unwrap() && is_blank(partition.as_ref()).unwrap());
        format(partition.as_ref(), "ext4").unwrap();
        assert!(!is_blank(partition.as_ref()).unwrap());
    }

    #[test]
    fn a_device_with_partitions_or_for_a_reader_is_never_formatted() {
        let blank = vec![0; 2 << 20];
        let partitioned = partitioned();
        for (content, fs_type, read_only, refusal) in [
            (&partitioned, "ext4", false, "mount failed"),
            (&blank, "ext4", true, "unformatted"),
            (&blank, "a/b", false, "invalid fsType"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let volume = LocalVolume {
                path: format!("{}/disk", directory.path().display()),
                fs_type: fs_type.to_owned(),
                options: Vec::new(),
                read_only,
            };
            fs::write(&volume.path, content).unwrap();
            let error = mount(&volume, &directory.path().join("mount")).unwrap_err();
            assert!(error.to_string().contains(refusal), "{error}");
            assert!(fs::read(&volume.path).unwrap() == *content);
        }
    }
}
