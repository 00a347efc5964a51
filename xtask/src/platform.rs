//! The architectures that packages are built for. A foreign architecture needs a cross compiler, and QEMU to
//! run the built program, which generates its manual pages and completions.

use crate::shell;
use anyhow::{Context as _, bail};
use std::path::Path;
use std::process::Command;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Platform {
    /// The architecture's name in Rust and in GNU tools.
    pub machine: &'static str,
    /// The architecture's name in Debian.
    pub debian: &'static str,
    /// The largest base page size that its kernels can have.
    pub max_page_bytes: u64,
}

const PLATFORMS: [Platform; 2] = [
    Platform {
        machine: "x86_64",
        debian: "amd64",
        max_page_bytes: 4 << 10,
    },
    Platform {
        machine: "aarch64",
        debian: "arm64",
        max_page_bytes: 64 << 10,
    },
];

impl Platform {
    /// Returns this machine's platform.
    ///
    /// # Errors
    /// When there are no packages for it.
    pub fn native() -> anyhow::Result<Self> {
        let found = PLATFORMS.into_iter().find(Self::is_native);
        found.with_context(|| format!("no packages for {}", std::env::consts::ARCH))
    }

    /// # Errors
    /// When `target` is none of the targets that packages are built for.
    pub fn from_target(target: &str) -> anyhow::Result<Self> {
        let found = PLATFORMS.into_iter().find(|platform| platform.target() == target);
        found.with_context(|| {
            let known = PLATFORMS.map(|platform| platform.target()).join(", ");
            format!("no packages for target `{target}`; targets: {known}")
        })
    }

    /// Returns Rust's target triple.
    pub fn target(&self) -> String {
        format!("{}-unknown-linux-gnu", self.machine)
    }

    pub fn is_native(&self) -> bool {
        self.machine == std::env::consts::ARCH
    }

    /// Returns the C++ cross compiler, or `None` for the native platform.
    pub fn cross_compiler(&self) -> Option<String> {
        (!self.is_native()).then(|| self.tool("g++"))
    }

    /// The name of a GNU tool for programs of this platform.
    pub fn tool(&self, name: &str) -> String {
        if self.is_native() {
            name.to_owned()
        } else {
            format!("{}-linux-gnu-{name}", self.machine)
        }
    }

    fn emulator(&self) -> String {
        format!("qemu-{}-static", self.machine)
    }

    /// # Errors
    /// When something that a build needs is not installed. The message says how to install it.
    pub fn check_tools(&self, root: &Path) -> anyhow::Result<()> {
        if self.is_native() {
            return Ok(());
        }
        let mut missing = Vec::new();
        if shell::find(&self.tool("g++")).is_none() {
            missing.push(format!("apt-get install g++-{}-linux-gnu", self.machine));
        }
        if shell::find(&self.emulator()).is_none() {
            missing.push("apt-get install qemu-user-static".to_owned());
        }
        let mut rustc = Command::new("rustc");
        rustc.current_dir(root).args(["--print", "target-libdir"]);
        let library = shell::output(rustc.args(["--target", &self.target()]))?;
        if !Path::new(library.trim()).exists() {
            missing.push(format!("rustup target add {}", self.target()));
        }
        if !missing.is_empty() {
            bail!(
                "packages for {} need more tools; install them with:\n  {}",
                self.target(),
                missing.join("\n  ")
            );
        }
        Ok(())
    }

    /// Configures a `cargo build` command to build for this platform.
    pub fn select(&self, build: &mut Command) {
        if !self.is_native() {
            let target = self.target();
            let variable = target.to_uppercase().replace('-', "_");
            build.args(["--target", &target]);
            build.env(format!("CARGO_TARGET_{variable}_LINKER"), self.tool("gcc"));
        }
    }

    /// Returns a command that runs a program of this platform, under QEMU if the platform isn't native.
    pub fn run(&self, program: &Path) -> Command {
        if self.is_native() {
            return Command::new(program);
        }
        let mut command = Command::new(self.emulator());
        command.arg("-L").arg(format!("/usr/{}-linux-gnu", self.machine));
        command.arg(program);
        command
    }
}

#[cfg(test)]
mod tests {
    use super::{PLATFORMS, Platform};
    use std::path::Path;
    use std::process::Command;

    #[test]
    fn targets_are_found_by_name() {
        for platform in PLATFORMS {
            assert_eq!(
                Platform::from_target(&platform.target()).expect("known"),
                platform
            );
        }
        let error = Platform::from_target("riscv64gc-unknown-linux-gnu").expect_err("unknown");
        assert!(error.to_string().contains("aarch64-unknown-linux-gnu"), "{error}");
    }

    #[test]
    fn this_machine_needs_no_other_tools() {
        let native = Platform::native().expect("known");
        let mut build = Command::new("cargo");
        native.select(&mut build);
        assert_eq!(build.get_args().count() + build.get_envs().count(), 0);
        assert_eq!(native.cross_compiler(), None);
        assert_eq!(native.run(Path::new("/bin/true")).get_program(), "/bin/true");
    }

    #[test]
    fn another_machine_gets_a_cross_compiler_and_an_emulator() {
        let other = PLATFORMS.into_iter().find(|platform| !platform.is_native());
        let other = other.expect("more than one");
        let mut build = Command::new("cargo");
        other.select(&mut build);
        let target = other.target();
        assert!(build.get_args().eq(["--target", target.as_str()]));
        let (variable, linker) = build.get_envs().next().expect("a linker");
        let variable = variable.to_string_lossy();
        assert!(
            variable.starts_with("CARGO_TARGET_") && variable.ends_with("_UNKNOWN_LINUX_GNU_LINKER"),
            "{variable}"
        );
        assert_eq!(linker.expect("set").to_string_lossy(), other.tool("gcc"));
        let run = other.run(Path::new("/bin/true"));
        assert!(run.get_program().to_string_lossy().starts_with("qemu-"));
        assert!(run.get_args().any(|argument| argument == "/bin/true"));
    }
}
