//! The mock of S3 on a machine.

use crate::machine::Machine;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::net::TcpListener;
use std::os::fd::AsFd as _;
pub use test_s3::{Response, S3};

/// Listens at the address of `machine`.
pub fn serve_on(machine: &Machine) -> S3 {
    let namespace = std::fs::File::open(format!("/run/netns/{}", machine.name())).expect("a namespace");
    let address = (machine.address.clone(), 0);
    // A socket stays in the namespace of the thread that has created it.
    let binding = std::thread::spawn(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        TcpListener::bind(address)
    });
    S3::serve(binding.join().expect("no panic").expect("a port"))
}
