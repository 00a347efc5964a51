//! Writes the same log lines to several outputs.

use super::Output;
use std::fs::File;
use std::io::{self, Write as _};

/// Writes each line to every output. If one output fails, the others still get the line.
pub struct Outputs(Vec<Sink>);

enum Sink {
    Stderr,
    Stdout,
    File(File),
}

impl Outputs {
    pub fn open(outputs: &[Output]) -> io::Result<Self> {
        let sinks = outputs.iter().map(|output| {
            Ok(match output {
                Output::Stderr => Sink::Stderr,
                Output::Stdout => Sink::Stdout,
                Output::File(path) => {
                    let file = File::options().create(true).append(true).open(path);
                    Sink::File(file.map_err(|error| {
                        io::Error::new(error.kind(), format!("open {}: {error}", path.display()))
                    })?)
                }
            })
        });
        Ok(Self(sinks.collect::<io::Result<_>>()?))
    }

    pub fn write(&self, line: &[u8]) {
        for sink in &self.0 {
            let written = match sink {
                Sink::Stderr => io::stderr().lock().write_all(line),
                Sink::Stdout => io::stdout().lock().write_all(line),
                // One write for each line, so that lines of several processes don't mix.
                Sink::File(file) => (&mut &*file).write_all(line),
            };
            if let Err(error) = written {
                let _nowhere_left = writeln!(io::stderr(), "failed to write a log line: {error}");
            }
        }
    }
}
