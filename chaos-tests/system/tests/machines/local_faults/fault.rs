//! The faults that one server can have by itself, as shell scripts.

use test_harness::{Clock, Machine};

/// Names for the scripts below. `$servers` has the ids of the machine's own Trireme processes.
const PRELUDE: &str = r#"data=/var/lib/trireme-server; image=/var/backups/outer/disk
    servers=$(pgrep --ns $$ --nslist net --exact trireme || true)"#;
/// The store's disk lies in another file system, because not every host's can make a file immutable.
const CREATE_DISK: &str = "cd /var/backups; mkdir outer
    truncate -s 3G outer.image; mkfs.ext4 -q -O ^has_journal -N 64 outer.image; mount -o loop outer.image outer
    truncate -s 2G $image; mkfs.ext4 -q -m 0 -N 1024 -J size=16 -e remount-ro $image; mount -o loop $image $data";
/// `e2fsck` exits with 1 after a repair.
const REPAIR_DISK: &str =
    "chattr -i $image; umount $data; e2fsck -fy $image || [ $? = 1 ]; mount -o loop $image $data";
/// The directory becomes read-only, because a server would otherwise renew its certificates.
const EXPIRE_CERTIFICATES: &str = r#"cp -a /etc/trireme /var/backups/expired; cd /var/backups/expired
    for leaf in *.crt; do case $leaf in *ca.crt) continue; esac
        for ca in *ca.crt; do openssl verify -CAfile $ca $leaf || continue
            openssl x509 -x509toreq -in $leaf -key ${leaf%crt}key -copy_extensions copy -out request
            LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketime.so.1) FAKETIME=-2d \
                openssl x509 -req -in request -CA $ca -CAkey ${ca%crt}key -copy_extensions copy -days 1 -out $leaf
        done
    done
    mount --bind -o ro /var/backups/expired /etc/trireme"#;
/// A limit only refuses further memory, so large requests make the server ask for some.
const EXHAUST_MEMORY: &str = r#"for pid in $servers; do prlimit --pid $pid --as=0:; done
    yes | head -c 900000 > /var/backups/large
    for request in $(seq 8); do
        kubectl --kubeconfig /etc/trireme/admin.conf --request-timeout 10s \
            create configmap large --from-file /var/backups/large --dry-run=server &
    done; wait"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    NoSpace,
    NoInodes,
    ReadOnlyDisk,
    FailedSync,
    NoDescriptors,
    NoMemory,
    ClockBehind,
    ClockAhead,
    ExpiredCertificates,
}

impl Fault {
    pub const ALL: [Self; 9] = [
        Self::NoSpace,
        Self::NoInodes,
        Self::ReadOnlyDisk,
        Self::FailedSync,
        Self::NoDescriptors,
        Self::NoMemory,
        Self::ExpiredCertificates,
        Self::ClockBehind,
        Self::ClockAhead,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "no space",
            Self::NoInodes => "no inodes",
            Self::ReadOnlyDisk => "a read-only disk",
            Self::FailedSync => "a failed sync",
            Self::NoDescriptors => "no descriptors",
            Self::NoMemory => "no memory",
            Self::ClockBehind => "a clock a year behind",
            Self::ClockAhead => "a clock a year ahead",
            Self::ExpiredCertificates => "expired certificates",
        }
    }

    pub fn begin(self, machine: &Machine, clock: &Clock) {
        match self {
            // The first file takes no blocks of the host's disk. It ends with an error when the disk is full.
            Self::NoSpace => run(
                machine,
                "fallocate -l 2G $data/filler || true; ! cat /dev/zero > $data/filler-2",
            ),
            Self::NoInodes => run(
                machine,
                "mkdir $data/filler; ! seq -f $data/filler/%g 1024 | xargs touch",
            ),
            // The kernel reacts to an error in the file system as to a real one.
            Self::ReadOnlyDisk => run(
                machine,
                "echo test > /sys/fs/ext4/$(basename $(findmnt -no SOURCE $data | tail -1))/trigger_fs_error",
            ),
            // Writes still reach the page cache, but the loop device can't store them.
            Self::FailedSync => run(machine, "chattr +i $image"),
            Self::NoDescriptors => run(
                machine,
                "for pid in $servers; do prlimit --pid $pid --nofile=3:; done",
            ),
            Self::NoMemory => run(machine, EXHAUST_MEMORY),
            Self::ClockBehind => clock.shift_days(-366),
            Self::ClockAhead => clock.shift_days(366),
            Self::ExpiredCertificates => run(machine, EXPIRE_CERTIFICATES),
        }
    }

    /// The option of `prlimit` with which a server starts while the fault lasts.
    pub fn limit_at_start(self) -> Option<&'static str> {
        match self {
            Self::NoDescriptors => Some("--nofile=16"),
            Self::NoMemory => Some("--as=64000000"),
            _ => None,
        }
    }

    /// Does what an operator would. Only a broken file system needs the server to stop.
    pub fn end(self, machine: &mut Machine, clock: &Clock) {
        match self {
            Self::NoSpace | Self::NoInodes => run(machine, "rm -r $data/filler*; sync -f $data"),
            Self::ReadOnlyDisk | Self::FailedSync => {
                machine.kill();
                run(machine, REPAIR_DISK);
            }
            // A process may have ended meanwhile.
            Self::NoDescriptors | Self::NoMemory => run(
                machine,
                "for pid in $servers; do prlimit --pid $pid --nofile=$(ulimit -Hn): --as=unlimited: || kill $pid || true; done",
            ),
            Self::ClockBehind | Self::ClockAhead => clock.shift_days(0),
            Self::ExpiredCertificates => run(machine, "umount -l /etc/trireme; rm -r /var/backups/expired"),
        }
    }
}

/// Gives a new machine a disk that faults can hit.
pub fn prepare(machine: &Machine) {
    run(machine, CREATE_DISK);
}

pub fn is_running(machine: &Machine) -> bool {
    !machine
        .sh(&format!("{PRELUDE}\nprintf %s \"$servers\""))
        .trim()
        .is_empty()
}

fn run(machine: &Machine, script: &str) {
    machine.sh(&format!("{PRELUDE}\n{script}"));
}
