//! Delays packets in user space, because many kernels have no netem.
//!
//! ```text
//!   port of the sender ── nftables `fwd` ──> TAP device `delay` ──> this process
//!   port of the receiver <── br0 <────────── TAP device `delay` <──┘
//! ```
//!
//! - Only frames that must be delayed are sent here. A file lists the delay for each pair of MAC addresses.
//! - The process runs outside the cluster's namespaces, so faults of machines don't affect it.
//! - Frames of one link keep their order as long as its delay stays the same.

use anyhow::{Context as _, anyhow, bail};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant, SystemTime};
use trireme_host::files;

/// The name of the forwarder's TAP device, which is a port of the switch.
pub const PORT: &str = "delay";
/// The maximum number of queued frames: 75 MB at 1500 bytes each.
/// Further frames are dropped, as by a router with a full queue.
const MAX_FRAMES: usize = 50_000;
/// How often the delay file is checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_millis(10);

/// The delay for each pair of MAC addresses, sender first.
pub type Delays = Vec<(String, String, Duration)>;

/// Runs the forwarder process. Returns only on an error.
///
/// # Errors
/// When the device can't be opened or is removed, or the file can't be read.
pub fn serve(namespace: &str, delays: &Path) -> anyhow::Result<!> {
    let device = open(&Path::new("/run/netns").join(namespace))?;
    let mut table = Table::new(delays);
    forward(device, |frame, now| {
        table.reload(now)?;
        Ok(table.delay_of(frame))
    })
}

/// Creates the device [`PORT`] in the network namespace at this path, and sends each of its frames back after
/// `delay`. A thread does that until the device is deleted.
pub fn echo(namespace: &Path, delay: Duration) -> anyhow::Result<()> {
    let device = open(namespace)?;
    std::thread::spawn(move || forward(device, |_, _| Ok(Some(delay))));
    Ok(())
}

fn open(namespace: &Path) -> anyhow::Result<File> {
    let namespace = File::open(namespace).context("failed to open the network namespace")?;
    // Only this short-lived thread enters the namespace.
    let opening = std::thread::spawn(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        syscalls::tap::open(PORT)
    });
    let opened = opening
        .join()
        .map_err(|_| anyhow!("the thread that opens the TAP device panicked"))?;
    opened.context("failed to create a TAP device with /dev/net/tun")
}

/// A delayed frame with its release time.
type Held = (Instant, Vec<u8>);

/// Sends each frame back after the delay that `delay_of` gives it. A frame without one is dropped.
fn forward(
    mut device: File,
    mut delay_of: impl FnMut(&[u8], Instant) -> anyhow::Result<Option<Duration>>,
) -> anyhow::Result<!> {
    let (held, receiver) = mpsc::sync_channel(MAX_FRAMES);
    let output = device.try_clone()?;
    std::thread::spawn(move || release(&receiver, output));
    let mut buffer = vec![0; 1 << 16];
    loop {
        let length = device
            .read(&mut buffer)
            .context("failed to read an Ethernet frame from the TAP device")?;
        let now = Instant::now();
        let frame = &buffer[..length];
        if let Some(delay) = delay_of(frame, now)?
            && held.send((now + delay, frame.to_vec())).is_err()
        {
            bail!("the thread that sends the delayed frames has ended");
        }
    }
}

fn release(held: &Receiver<Held>, mut device: File) {
    // The sequence number keeps frames with the same release time in order.
    let mut waiting = BTreeMap::<(Instant, u64), Vec<u8>>::new();
    for number in 0.. {
        while let Some(first) = waiting
            .first_entry()
            .filter(|first| first.key().0 <= Instant::now())
        {
            // A frame that the kernel rejects is lost, as on a real network.
            let _lost = device.write(&first.remove());
        }
        let next = match waiting.keys().next() {
            Some((due, _)) => held.recv_timeout(due.saturating_duration_since(Instant::now())),
            None => held.recv().map_err(RecvTimeoutError::from),
        };
        match next {
            Ok((due, frame)) if waiting.len() < MAX_FRAMES => drop(waiting.insert((due, number), frame)),
            Ok(_) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// The delays from the file, keyed by the first 12 bytes of a frame: its destination and source
/// MAC addresses.
struct Table {
    file: PathBuf,
    /// The inode and modification time of the file when it was last read.
    version: Option<(u64, SystemTime)>,
    next_check: Instant,
    delays: BTreeMap<Vec<u8>, Duration>,
}

impl Table {
    fn new(file: &Path) -> Self {
        Self {
            file: file.to_owned(),
            version: None,
            next_check: Instant::now(),
            delays: BTreeMap::new(),
        }
    }

    fn reload(&mut self, now: Instant) -> anyhow::Result<()> {
        if now < self.next_check {
            return Ok(());
        }
        self.next_check = now + RELOAD_INTERVAL;
        let metadata = self
            .file
            .metadata()
            .with_context(|| format!("failed to read {}", self.file.display()))?;
        let version = Some((metadata.ino(), metadata.modified()?));
        if version != self.version {
            let delays: Delays = serde_json::from_str(&files::read(&self.file)?)?;
            let entry = |(from, to, delay)| Ok((hex::decode(format!("{to}{from}").replace(':', ""))?, delay));
            self.delays = delays.into_iter().map(entry).collect::<anyhow::Result<_>>()?;
            self.version = version;
        }
        Ok(())
    }

    /// Returns the frame's delay, or `None` for broadcast and multicast frames: the bridge has already sent
    /// those to all other ports.
    fn delay_of(&self, frame: &[u8]) -> Option<Duration> {
        let addresses = frame.get(..12).filter(|addresses| addresses[0] & 1 == 0)?;
        // A pair of MAC addresses that isn't in the delay file gets no delay.
        // Such frames can arrive briefly, because the nftables rules are updated after the file.
        Some(self.delays.get(addresses).copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::{RELOAD_INTERVAL, Table};
    use std::time::{Duration, Instant};
    use trireme_host::files;

    #[test]
    fn frames_wait_as_long_as_the_current_file_says() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("delays.json");
        let mut table = Table::new(&file);
        let mut now = Instant::now();
        let there = [2, 0, 0, 0, 0, 11, 2, 0, 0, 0, 0, 10, 8];
        let back = [2, 0, 0, 0, 0, 10, 2, 0, 0, 0, 0, 11, 8];
        for delay in [40, 7].map(Duration::from_millis) {
            let delays = [("02:00:00:00:00:0a", "02:00:00:00:00:0b", delay)];
            files::write(&file, &serde_json::to_vec(&delays).unwrap(), files::PUBLIC).unwrap();
            now += RELOAD_INTERVAL;
            table.reload(now).unwrap();
            assert_eq!(
                [table.delay_of(&there), table.delay_of(&back)],
                [Some(delay), Some(Duration::ZERO)]
            );
        }
        assert_eq!(
            [table.delay_of(&[0xff; 60]), table.delay_of(&there[..5])],
            [None, None]
        );
    }
}
