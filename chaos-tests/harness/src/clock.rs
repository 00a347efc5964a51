//! A wall clock that can be off by years, also for TLS. It is a preloaded library, so the host's clock stays.

use crate::Machine;
use crate::host::run;
use std::fs::File;
use std::os::unix::fs::FileExt as _;

/// The clock of the processes that [`Clock::start`] starts. Programs written in Go keep the host's.
pub struct Clock {
    shift: File,
    preload: String,
}

impl Clock {
    /// Builds the library beside the log of `machine`. Other machines can share the clock.
    ///
    /// # Panics
    /// When there is no C compiler.
    pub fn new(machine: &Machine) -> Self {
        let [source, library, shift] = ["clock.c", "clock.so", "clock.shift"]
            .map(|suffix| machine.log().with_extension(suffix).display().to_string());
        std::fs::write(&source, include_str!("clock.c")).expect("written");
        let definition = format!("-DSHIFT_FILE={shift:?}");
        run("cc", &["-shared", "-fPIC", &definition, "-o", &library, &source]);
        let clock = Self {
            shift: File::create(shift).expect("a file"),
            preload: format!("LD_PRELOAD={library}"),
        };
        clock.shift_days(0);
        clock
    }

    /// Sets how far the clock is ahead of the host's, also for running processes.
    ///
    /// # Panics
    /// When the file can't be written.
    pub fn shift_days(&self, days: i64) {
        let seconds = days * 24 * 3600;
        self.shift
            .write_all_at(&seconds.to_ne_bytes(), 0)
            .expect("written");
    }

    /// The variable that gives a process this clock.
    pub fn variable(&self) -> &str {
        &self.preload
    }

    /// Like [`Machine::start`], with this clock.
    pub fn start(&self, machine: &mut Machine, line: &str) {
        machine.start_with(&[&self.preload], line);
    }

    /// Like [`Machine::trireme`], with this clock.
    pub fn trireme(&self, machine: &Machine, line: &str) -> String {
        let command = [self.preload.as_str(), machine.program()];
        let arguments: Vec<&str> = command.into_iter().chain(line.split(' ')).collect();
        machine.run("env", &arguments)
    }
}
