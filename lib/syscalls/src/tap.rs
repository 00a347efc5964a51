//! Opens a TAP device: a network interface whose Ethernet frames a program reads and writes.
//!
//! Each `read` returns one frame, and each `write` takes one. The device has no offloads, so the kernel
//! splits large segments and completes checksums before it hands a frame over.
//!
//! Follows `Documentation/networking/tuntap.rst` of Linux.

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use std::ffi::{c_int, c_short};
use std::fs::File;
use std::io;

const TUNSETIFF: Opcode = opcode::write::<c_int>(b'T', 202);
const IFF_TAP: c_short = 0x0002;
/// Tells the driver not to prefix frames with a packet information header.
const IFF_NO_PI: c_short = 0x1000;
const IFNAMSIZ: usize = 16;

/// `struct ifreq` of netdevice(7), with the flags in its union.
#[repr(C, align(8))]
struct InterfaceRequest {
    name: [u8; IFNAMSIZ],
    flags: c_short,
    rest_of_union: [u8; 22],
}

const _: () = assert!(size_of::<InterfaceRequest>() == 40);

/// Attaches to the TAP device with this name in the calling thread's network namespace.
/// If there is none, creates one, which disappears when the file is closed.
///
/// # Errors
/// When the name is too long, the kernel has no TAP devices, or another program has attached to this one.
pub fn open(name: &str) -> io::Result<File> {
    if name.len() >= IFNAMSIZ {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "the name of the interface is too long",
        ));
    }
    let mut request = InterfaceRequest {
        name: [0; IFNAMSIZ],
        flags: IFF_TAP | IFF_NO_PI,
        rest_of_union: [0; 22],
    };
    request.name[..name.len()].copy_from_slice(name.as_bytes());
    let file = File::options().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: TUNSETIFF reads and writes one `struct ifreq`, which has 40 bytes at most.
    // `request` has that size and layout, all its bytes are initialized, and any bytes are valid
    // for it. The kernel keeps no pointer to it.
    unsafe { ioctl(&file, Updater::<TUNSETIFF, InterfaceRequest>::new(&mut request)) }?;
    Ok(file)
}
