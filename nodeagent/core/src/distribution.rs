//! Knows a machine's distribution, and how programs and kernel modules are installed there.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Distribution {
    kind: Kind,
    /// WSL2 brings its own kernel, whatever the distribution.
    is_wsl: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Debian,
    Ubuntu,
    Fedora,
    RedHat,
    Amazon,
    Suse,
    Arch,
    Other,
}

impl Distribution {
    /// Takes the text of os-release(5), and the kernel's release as `uname -r` prints it.
    pub fn parse(os_release: &str, kernel: &str) -> Self {
        let value = |key: &str| os_release.lines().find_map(|line| line.strip_prefix(key));
        // `ID_LIKE` begins with the closest relative.
        let mut names = ["ID=", "ID_LIKE="]
            .into_iter()
            .filter_map(value)
            .flat_map(|names| names.split(['"', '\'', ' ']));
        let kind = names.find_map(|name| match name {
            "debian" => Some(Kind::Debian),
            "ubuntu" => Some(Kind::Ubuntu),
            "fedora" => Some(Kind::Fedora),
            "rhel" | "centos" | "ol" => Some(Kind::RedHat),
            "amzn" => Some(Kind::Amazon),
            "suse" | "opensuse" | "sles" => Some(Kind::Suse),
            "arch" => Some(Kind::Arch),
            _ => None,
        });
        Self {
            kind: kind.unwrap_or(Kind::Other),
            is_wsl: kernel.contains("microsoft"),
        }
    }

    /// Says how to install the packages that have these names in Debian.
    pub fn installation(self, packages: &[&str]) -> String {
        let mut names: Vec<_> = packages.iter().map(|package| self.name_of(package)).collect();
        names.sort_unstable();
        names.dedup();
        let command = match self.kind {
            Kind::Debian | Kind::Ubuntu => "apt-get install --no-remove --no-install-recommends",
            Kind::Fedora | Kind::RedHat | Kind::Amazon => "dnf install",
            Kind::Suse => "zypper install",
            Kind::Arch => "pacman -S --needed",
            Kind::Other => return format!("install the packages that Debian calls {}", names.join(", ")),
        };
        let source = if names.contains(&"containerd.io") {
            "add Docker's package repository, and run "
        } else {
            ""
        };
        format!("{source}{command} {}", names.join(" "))
    }

    fn name_of(self, package: &str) -> &str {
        match (self.kind, package) {
            (Kind::Debian | Kind::Ubuntu | Kind::Other, _) => package,
            (_, "mount") => "util-linux",
            (Kind::Fedora | Kind::RedHat | Kind::Amazon, "netbase") => "setup",
            (Kind::Suse, "netbase") => "netcfg",
            (Kind::Arch, "netbase") => "iana-etc",
            (Kind::RedHat, "containerd" | "runc") => "containerd.io",
            (Kind::Amazon | Kind::Suse | Kind::Arch, "containernetworking-plugins") => "cni-plugins",
            (Kind::Fedora | Kind::RedHat | Kind::Amazon, "iproute2") => "iproute",
            (Kind::Fedora | Kind::RedHat | Kind::Amazon, "iptables") => "iptables-nft",
            (Kind::Fedora | Kind::RedHat | Kind::Amazon | Kind::Arch, "procps") => "procps-ng",
            _ => package,
        }
    }

    /// Says how to get a kernel that has the usual modules.
    pub(crate) fn full_kernel(self) -> &'static str {
        match self.kind {
            _ if self.is_wsl => "run `wsl --update` and `wsl --shutdown` in Windows",
            Kind::Debian => "boot the kernel of the package linux-image-amd64 or linux-image-arm64",
            Kind::Ubuntu => "run `apt-get install --no-remove linux-modules-extra-$(uname -r)`",
            Kind::Fedora | Kind::RedHat => {
                "run `dnf install kernel-modules-$(uname -r) kernel-modules-extra-$(uname -r)`"
            }
            Kind::Amazon => "run `dnf install kernel-modules-extra`, and reboot",
            Kind::Suse => "run `zypper install kernel-default`, and reboot",
            Kind::Arch => "reboot, because an upgrade of the kernel removes the running one's modules",
            Kind::Other => "install your distribution's full kernel, and reboot",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Distribution;

    #[test]
    fn each_distribution_gets_its_own_command_and_names() {
        let apt = "apt-get install --no-remove --no-install-recommends containerd iproute2 mount runc";
        let docker = "add Docker's package repository, and run dnf install containerd.io iproute util-linux";
        let dnf = "dnf install containerd iproute runc util-linux";
        for (release, expected) in [
            ("VERSION_ID=\"12\"\nID=debian\n", apt),
            ("ID=linuxmint\nID_LIKE=\"ubuntu debian\"\n", apt),
            ("ID_LIKE=\"rhel centos fedora\"\nID=\"rocky\"\n", docker),
            ("ID=\"rhel\"\nID_LIKE=\"fedora\"\n", docker),
            ("ID=fedora\n", dnf),
            ("ID=\"amzn\"\nID_LIKE=\"fedora\"\n", dnf),
            (
                "ID=\"opensuse-leap\"\nID_LIKE=\"suse opensuse\"\n",
                "zypper install containerd iproute2 runc util-linux",
            ),
            (
                "ID=manjaro\nID_LIKE=arch\n",
                "pacman -S --needed containerd iproute2 runc util-linux",
            ),
            (
                "",
                "install the packages that Debian calls containerd, iproute2, mount, runc",
            ),
        ] {
            let packages = ["runc", "containerd", "mount", "iproute2"];
            assert_eq!(
                Distribution::parse(release, "6.1.0").installation(&packages),
                expected
            );
        }
    }

    #[test]
    fn the_kernel_of_wsl_comes_from_windows() {
        let advice = |kernel| Distribution::parse("ID=ubuntu\nID_LIKE=debian\n", kernel).full_kernel();
        assert!(advice("6.8.0-1010-raspi").contains("linux-modules-extra"));
        assert!(advice("5.15.167.4-microsoft-standard-WSL2").contains("wsl --update"));
    }
}
