//! Fuzz targets for what clients and plugins send to the node agent and the store.

use crate::Target;
use kubestream::spdy::{Role, Session};
use std::io::Cursor;
use support::BoxedIo;
use tokio::io::{copy, join, sink};
use tokio::task::JoinSet;
use trireme_grpc::AnyAuthority;

pub const SPDY: Target = Target {
    name: "spdy",
    run: |input| {
        block_on(async {
            let mut session = Session::start(connection(input), Role::Server).ok()?;
            let mut readers = JoinSet::new();
            while let Some(mut stream) = session.accept().await {
                readers.spawn(async move { while stream.recv().await.is_some() {} });
            }
            (!readers.is_empty()).then_some(())
        })
    },
    seeds: || {
        let frames: [&[u8]; 6] = [
            // SYN_STREAM with the header `a: b` in a stored zlib block; then DATA, PING,
            // RST_STREAM and GOAWAY.
            b"\x80\x03\0\x01\0\0\0\x1f\0\0\0\x01\0\0\0\0\0\0",
            b"\x78\x01\0\x0e\0\xf1\xff\0\0\0\x01\0\0\0\x01a\0\0\0\x01b",
            b"\0\0\0\x01\x01\0\0\x02hi",
            b"\x80\x03\0\x06\0\0\0\x04\0\0\0\x01",
            b"\x80\x03\0\x03\0\0\0\x08\0\0\0\x01\0\0\0\x05",
            b"\x80\x03\0\x07\0\0\0\x08\0\0\0\x01\0\0\0\0",
        ];
        vec![frames.concat()]
    },
};

pub const HPACK: Target = Target {
    name: "hpack",
    run: |input| {
        let mut stream = AnyAuthority::new(input);
        block_on(copy(&mut stream, &mut sink())).ok().map(drop)
    },
    seeds: || {
        let frames: [&[u8]; 4] = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            // HEADERS, a CONTINUATION with Huffman's code, and HEADERS with padding and a
            // priority that refer to the first.
            b"\0\0\x05\x01\0\0\0\0\x01\x83\x41\x02/a",
            b"\0\0\x03\x09\x04\0\0\0\x01\x44\x81\x1f",
            b"\0\0\x08\x01\x2c\0\0\0\x03\x01\0\0\0\0\x09\xbe\0",
        ];
        // An authority whose name and value are in Huffman's code.
        let coded = b"\0\0\x0c\x01\x04\0\0\0\x01\x40\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x81\x63";
        vec![frames.concat(), [frames[0], coded].concat()]
    },
};

/// A peer that sends `input` and ignores the responses.
fn connection(input: &[u8]) -> BoxedIo {
    Box::new(join(Cursor::new(input.to_vec()), sink()))
}

fn block_on<F: Future>(work: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime.expect("a runtime without I/O").block_on(work)
}
