//! Programs that run in the background of a machine.

use super::Machine;

/// It is killed when it is dropped.
pub struct Job<'a> {
    machine: &'a Machine,
    pid: String,
    log: String,
}

impl Machine {
    /// Starts a simple shell command as root, once the last job of this name has ended.
    pub fn spawn(&self, name: &str, command: &str) -> Job<'_> {
        let log = format!("/var/backups/{name}.log");
        let pid = self.sh(&format!(
            "exec 9> {log}; flock --wait 60 9; {command} >&9 2>&9 & printf $!"
        ));
        Job {
            machine: self,
            pid,
            log,
        }
    }
}

impl Job<'_> {
    pub fn log(&self) -> String {
        self.machine.read(&self.log)
    }

    /// Sends a signal, such as `STOP`.
    pub fn signal(&self, name: &str) {
        self.machine.run("kill", &["-s", name, &self.pid]);
    }
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        // The job holds the lock until it has ended. It may have ended already.
        let script = "flock --nonblock $0 true || kill -KILL $1; flock --wait 60 $0 true";
        self.machine.output("sh", &["-c", script, &self.log, &self.pid]);
    }
}
