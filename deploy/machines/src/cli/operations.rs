//! The commands that maintain a cluster.

use crate::cli::{Machine, Naming, Output, Target, hidden};
use apiserver_server::store_health::StoreKind;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;
use trireme_backup::passphrase::Passphrase;
use trireme_client::history::parse_time;
use trireme_config::config_file::cluster::backups::S3;
use trireme_config::flags::duration;
use trireme_config::identity::Relation;
use trireme_config::machine::Directories;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Apply a cluster file with a rolling restart; a machine that fails to start rolls back.
    ///
    /// A machine's own keys replace those of `nodes`; only `node-labels` add to them. Pairs such as
    /// `node-labels` and `eviction-hard` can be maps. The release and the add-ons follow the settings.
    ///
    /// Without a terminal, `--yes` is needed to remove what security, clients or pods depend on, such as
    /// `hardened`, `virtual-ip`, an add-on, a bucket or old backups. The check refuses implausible values,
    /// and risks such as `max-pods` below a node's pods. Values that the cluster already has pass. With
    /// `--force`, machines still refuse what would harm them. A file with another `uid` or `name`, or with no
    /// machine of this cluster, is refused until its `uid` is this cluster's id.
    ///
    /// Keys that describe a machine are ignored: `address`, `external-address`, `region`, `zone`,
    /// `provider-id`, `no-node`, the directories, the container runtime, `memory-budget`, and the store's
    /// address and timers. `--export` lacks the flags that a node got only from `init` or `join`.
    Apply(Apply),
    /// List, renew, revoke or rotate certificates, or create the PKI of a cluster that runs without `init`
    Keys(Keys),
    /// Remove a lost worker, server or store member from the cluster, and revoke its certificates
    #[command(mut_arg("profile", hidden))]
    Remove(super::revocation::Remove),
    /// List or repair the servers of a cluster
    #[command(
        subcommand,
        after_help = "`trireme run server --help` lists a server's flags. `trireme remove --server` removes a lost server."
    )]
    Server(Server),
    /// Move the store between the servers and machines of its own, or lower the cluster's size
    #[command(subcommand)]
    Store(Store),
    /// Back up a cluster with its keys, or restore it
    #[command(subcommand)]
    Backup(Backup),
    /// Migrate a cluster from kubeadm, or back to it
    #[command(subcommand)]
    Kubeadm(Kubeadm),
    /// Upgrade this machine, or a whole local cluster, to another version.
    ///
    /// If you run it on all machines at once, servers take turns, and one node tries the release before the
    /// others. A machine that is down doesn't wait. The previous binary is kept as `trireme.previous`. If
    /// nothing runs and there is no systemd unit, the binary that runs the command is replaced.
    Upgrade(Upgrade),
}

#[derive(Debug, Subcommand)]
pub enum Server {
    /// List servers and store members: leader, lag, failures
    List {
        #[command(flatten)]
        directories: Directories,
        /// Format of the output
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
        #[command(flatten)]
        naming: Naming,
    },
    /// Set this machine's damaged store aside, and get the data from the other members
    Rejoin {
        #[command(flatten)]
        directories: Directories,
    },
    /// Recover from a permanent loss of quorum, with only this machine's data
    ResetQuorum {
        #[command(flatten)]
        directories: Directories,
    },
}

#[derive(Debug, Subcommand)]
pub enum Kubeadm {
    /// Migrate from kubeadm: make this machine the first server, with the cluster's etcd data and PKI.
    ///
    /// The command refuses while etcd has another member, or an external etcd has another API server. It also
    /// refuses a pod range that contains the server's address. This machine's manifests give the settings of
    /// all servers. Files that their flags name, such as an audit policy, are used where they are. Other
    /// static pods, such as kube-vip, keep running. A new pod on a machine that has joined may take 90 s to
    /// start.
    ///
    /// With a snapshot, no manifest is moved, so stop all API servers before you take it.
    Import(Box<Import>),
    /// Export the cluster as an etcd snapshot for kube-apiserver, or migrate back to kubeadm.
    ///
    /// `--to-kubeadm` refuses if the store has another member, the machine has an agent, or kube-apiserver
    /// has another CA, signing key or encryption configuration. It sets etcd's old data aside as
    /// `member.before-TIME`, and runs `kubeadm certs renew all` if a certificate expires within 30 days.
    ///
    /// After an export, remove the finalizer `trireme.io/folder` to delete a PV of the default storage class.
    Export(Export),
}

#[derive(Debug, Args)]
#[command(
    group = clap::ArgGroup::new("task").args(["file", "to_revision", "export", "revisions", "schema"]).required(true),
    group = clap::ArgGroup::new("printing").args(["export", "revisions", "schema"]).conflicts_with_all(["dry_run", "yes", "force"])
)]
pub struct Apply {
    /// The cluster file
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Return to the settings that servers and nodes had in an earlier revision
    #[arg(long, value_name = "REVISION")]
    pub to_revision: Option<u64>,
    /// Only check the settings and show the diff
    #[arg(long)]
    pub dry_run: bool,
    /// Remove settings without asking
    #[arg(short, long)]
    pub yes: bool,
    /// Apply values that the check refuses
    #[arg(long)]
    pub force: bool,
    /// Print the cluster's settings as a cluster file
    #[arg(long)]
    pub export: bool,
    /// List the last revisions with their changes
    #[arg(long)]
    pub revisions: bool,
    /// Print the JSON schema of cluster files
    #[arg(long)]
    pub schema: bool,
    #[command(flatten)]
    pub target: Target,
}

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub struct Keys {
    #[command(subcommand)]
    pub command: Option<KeyCommand>,
    #[command(flatten)]
    pub make: Option<MakeKeys>,
}

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// List the certificates of this machine or of a local cluster, and their expiry
    List {
        /// Directory with the keys; takes precedence over a profile [default: /etc/trireme]
        #[arg(long, value_name = "DIRECTORY")]
        pki: Option<PathBuf>,
        /// Format of the output
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
        #[command(flatten)]
        naming: Naming,
    },
    /// Renew the certificates of this server, or of a local cluster's servers; they are also renewed automatically
    Renew {
        /// Directory with the keys
        #[arg(long, value_name = "DIRECTORY", default_value = "/etc/trireme")]
        pki: PathBuf,
        #[command(flatten)]
        naming: Naming,
    },
    /// Rotate the CAs, the service account key and the built-in encryption key, for example after a server was stolen
    Rotate(Rotate),
    #[command(flatten)]
    Revocation(super::revocation::Command),
}

#[derive(Debug, Clone, Args)]
pub struct Rotate {
    /// Directory with the keys
    #[arg(long, value_name = "DIRECTORY", default_value = "/etc/trireme")]
    pub pki: PathBuf,
    /// How long pods have to read their new tokens before the old ones are refused
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration)]
    pub token_grace: Duration,
    #[command(flatten)]
    pub naming: Naming,
}

#[derive(Debug, Clone, Args)]
pub struct MakeKeys {
    /// Directory with the cluster's keys and certificates
    #[arg(long, value_name = "DIRECTORY")]
    pub pki: PathBuf,
    /// Address of an API server or store member; repeatable
    #[arg(long = "address", required = true)]
    pub addresses: Vec<std::net::IpAddr>,
}

#[derive(Debug, Subcommand)]
pub enum Store {
    /// Move the store to machines of its own, or back to the servers.
    ///
    /// Join the store machines first; a local cluster creates and deletes them itself. The destination needs
    /// enough machines to tolerate as many failures as the store's former place. On the way back, each server
    /// restarts in turn.
    ///
    /// The servers carry the move out, also if the command is interrupted. Repeat it to follow the move, or
    /// name the other topology to reverse it. The move pauses while a machine that it needs is down.
    Move {
        /// Where the members of the store are to run
        #[arg(long, value_name = "TOPOLOGY", value_parser = store_kind())]
        to: StoreKind,
        #[command(flatten)]
        target: Target,
    },
    /// Accept the servers and store machines that the cluster has now as its size.
    ///
    /// Use it after `trireme remove --server`, if no machine is to replace the lost one. It removes nothing.
    /// It also ends an unfinished move of the store where it is.
    Shrink {
        #[command(flatten)]
        target: Target,
    },
}

fn store_kind() -> impl TypedValueParser<Value = StoreKind> {
    let values = [
        PossibleValue::new("external").help("On store machines"),
        PossibleValue::new("stacked").help("On each server"),
    ];
    PossibleValuesParser::new(values).map(|name| match &*name {
        "external" => StoreKind::External,
        _ => StoreKind::Stacked,
    })
}

#[derive(Debug, Subcommand)]
pub enum Backup {
    /// Back up now
    Save(Save),
    /// Set when and where the cluster is backed up; omitted flags keep their values.
    ///
    /// The files are read once, and stored for all servers. With `--s3`, add `--folder` to keep backups on
    /// the servers too. A recovery gives the cluster a new store, and `--keep` doesn't delete the former
    /// store's objects. To reuse a prefix for another cluster, delete all of its objects.
    ///
    /// The bucket's credentials are the first of these: the profile `default` in `--s3-credentials-file`;
    /// `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; a web identity in `AWS_WEB_IDENTITY_TOKEN_FILE` and
    /// `AWS_ROLE_ARN`; a container's role in `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI` or
    /// `AWS_CONTAINER_CREDENTIALS_FULL_URI`; the instance's role, for Amazon S3 or with
    /// `AWS_EC2_METADATA_SERVICE_ENDPOINT`.
    ///
    /// Every server needs the role, and all must run the same release. Roles are tested only against mocks.
    /// To renew a key, set the schedule again. Or rewrite the file on any server: the cluster takes the new
    /// key if its own has a session token, or has stopped working.
    #[command(mut_arg("profile", hidden))]
    Schedule(Box<Schedule>),
    /// List backups, with their clusters and the times that they restore
    List(Box<ListBackups>),
    /// Check that a backup restores: rebuild its store and decrypt every value, without changing anything.
    ///
    /// The store is rebuilt in `/var/tmp` or `$TMPDIR`. In a folder or a bucket, the newest state is checked.
    Verify(Box<Verify>),
    /// Reveal the passphrase of scheduled backups
    #[command(mut_arg("profile", hidden))]
    Key(Key),
    /// Restore a backup: make this machine the first server of the cluster; others join it.
    ///
    /// Nothing changes until the backup's store has been rebuilt and decrypted. The command refuses if it
    /// finds that the original cluster would go on working. A store that was on separate machines is restored
    /// on this server. An upgrade that `trireme apply` had begun doesn't continue.
    ///
    /// In a copy, the PVs of other provisioners get the policy `Retain`, so no driver deletes the original's
    /// disks. On a machine that has the original's volumes, a copy needs `--no-node`. It runs no
    /// restored workload until `trireme release`.
    Restore(Box<Restore>),
}

#[derive(Debug, Args)]
pub struct Save {
    /// File to write; an existing one is replaced once the backup is complete
    pub file: PathBuf,
    /// Save even if the store has no quorum; the latest writes may be missing then
    #[arg(long)]
    pub allow_stale: bool,
    #[command(flatten)]
    pub passphrase: Passphrase,
    #[command(flatten)]
    pub target: Target,
}

#[derive(Debug, Args)]
pub struct Schedule {
    /// Interval between backups; 6h in a new cluster
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub every: Option<Duration>,
    /// Directory for the backups, on each server [default without --s3: `backups` in its data directory]
    #[arg(long = "folder", value_name = "DIRECTORY")]
    pub directory: Option<PathBuf>,
    /// Bucket for the backups and all changes between them, as s3://BUCKET/PREFIX
    #[arg(long, value_name = "URL")]
    pub s3: Option<String>,
    #[command(flatten)]
    pub bucket: BucketFlags,
    /// Number of backups to keep; 28 in a new cluster
    #[arg(long)]
    pub keep: Option<usize>,
    /// File that contains the passphrase [default: the cluster keeps the one that it has]
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Turn scheduled backups off, and forget their directory and bucket
    #[arg(long)]
    pub off: bool,
    /// Directory with this machine's keys
    #[arg(long, value_name = "DIRECTORY", default_value = "/etc/trireme")]
    pub pki: PathBuf,
    #[command(flatten)]
    pub naming: Naming,
}

#[derive(Debug, Args)]
pub struct Key {
    /// Directory with this machine's keys
    #[arg(long, value_name = "DIRECTORY", default_value = "/etc/trireme")]
    pub pki: PathBuf,
    #[command(flatten)]
    pub naming: Naming,
}

#[derive(Debug, Args)]
pub struct Backups {
    /// A backup, a folder of backups, or s3://BUCKET/PREFIX [default: those of the cluster's schedule]
    #[arg(value_name = "FILE-OR-BUCKET")]
    pub place: Option<PathBuf>,
    #[command(flatten)]
    pub bucket: BucketFlags,
    /// File that contains the passphrase [default: the schedule's, for its own backups]
    #[arg(long, value_name = "FILE", env = "TRIREME_BACKUP_KEY_FILE")]
    pub key_file: Option<PathBuf>,
    #[command(flatten)]
    pub target: Target,
}

#[derive(Debug, Args)]
pub struct ListBackups {
    #[command(flatten)]
    pub backups: Backups,
    /// Format of the output
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

#[derive(Debug, Args)]
pub struct Verify {
    #[command(flatten)]
    pub backups: Backups,
    /// Point in time to verify, such as 2027-01-31T14:05:00Z, or 10m for that long ago; needs a bucket [default: the last change]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub at: Option<jiff::Timestamp>,
    /// Cluster or store to verify, if the bucket has several
    #[arg(long, value_name = "ID", value_parser = |text: &str| u64::from_str_radix(text, 16))]
    pub cluster_id: Option<u64>,
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct BucketFlags {
    /// S3 endpoint of the bucket [default: Amazon S3]
    #[arg(long, value_name = "URL")]
    pub s3_endpoint: Option<String>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, value_name = "NAME")]
    pub s3_region: Option<String>,
    /// File like ~/.aws/credentials [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a role]
    #[arg(long, value_name = "FILE")]
    pub s3_credentials_file: Option<PathBuf>,
    /// CA certificates that verify the S3 endpoint [default: those of the system]
    #[arg(long, value_name = "FILE")]
    pub s3_ca_file: Option<PathBuf>,
}

impl BucketFlags {
    pub fn is_given(&self) -> bool {
        *self != Self::default()
    }

    /// Returns the place that `url` and these flags name.
    pub(crate) fn at(&self, url: &str) -> std::io::Result<S3> {
        let absolute = |path: &Option<PathBuf>| path.as_ref().map(std::path::absolute).transpose();
        Ok(S3 {
            url: url.to_owned(),
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone(),
            credentials_file: absolute(&self.s3_credentials_file)?,
            ca_file: absolute(&self.s3_ca_file)?,
        })
    }
}

#[derive(Debug, Args)]
pub struct Restore {
    /// The backup, or s3://BUCKET/PREFIX
    #[arg(value_name = "FILE-OR-BUCKET")]
    pub file: PathBuf,
    /// Point in time to restore, such as 2027-01-31T14:05:00Z, or 10m for that long ago; needs a bucket [default: the last change]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub at: Option<jiff::Timestamp>,
    /// Cluster or store to restore, if the bucket has several
    #[arg(long, value_name = "ID", value_parser = |text: &str| u64::from_str_radix(text, 16))]
    pub cluster_id: Option<u64>,
    #[command(flatten)]
    pub bucket: BucketFlags,
    #[command(flatten)]
    pub passphrase: Passphrase,
    /// Additional name or address of the API servers; those in the backup are kept; repeatable
    #[arg(long = "endpoint", value_name = "NAME-OR-IP")]
    pub endpoints: Vec<String>,
    /// Replace the cluster that this machine belongs to. Its data is set aside; pods and volumes stay
    #[arg(long)]
    pub replace: bool,
    /// Take the place of the lost cluster, with its CAs, nodes and bucket [default: on its machines, and at its
    /// servers' addresses or endpoint]
    #[arg(long)]
    pub take_over: bool,
    /// Create a copy that can't reach the original's nodes or bucket [default: elsewhere]
    #[arg(long, conflicts_with = "take_over")]
    pub copy: bool,
    /// Only check the backup, and show what a restore would change
    #[arg(long)]
    pub dry_run: bool,
    /// Restore a backup that has values which are damaged, or which no key decrypts
    #[arg(long)]
    pub allow_partial: bool,
    #[command(flatten)]
    pub machine: Machine,
}

impl Restore {
    /// Returns the relation to the original that the flags ask for.
    pub fn relation(&self) -> Option<Relation> {
        (self.take_over.then_some(Relation::Successor)).or(self.copy.then_some(Relation::Copy))
    }
}

#[derive(Debug, Args)]
pub struct Import {
    /// File from `etcdctl snapshot save`, or member/snap/db of a stopped etcd [default: stop the control
    /// plane, and take its data]
    pub snapshot: Option<PathBuf>,
    /// Stop this control plane and remove its etcd member, before another one imports the cluster
    #[arg(long, conflicts_with_all = ["snapshot", "dry_run", "join"])]
    pub step_down: bool,
    /// Make this control plane an additional server of the cluster that was imported at this address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["snapshot", "dry_run"])]
    pub join: Option<String>,
    /// Token for servers, for --join
    #[arg(long, requires = "join", value_parser = crate::token::TokenParser)]
    pub token: Option<crate::token::Token>,
    /// Directory with kubeadm's manifests and keys
    #[arg(long, value_name = "DIRECTORY", default_value = "/etc/kubernetes")]
    pub from: PathBuf,
    /// Only report what can't be migrated
    #[arg(long)]
    pub dry_run: bool,
    /// Import the cluster without the objects and settings that can't be migrated
    #[arg(long)]
    pub allow_partial: bool,
    /// Name of this server [default: the host name]
    #[arg(long)]
    pub name: Option<String>,
    /// Address at which other machines reach this one [default: kube-apiserver's --advertise-address]
    #[arg(long)]
    pub address: Option<std::net::IpAddr>,
    /// Run in the foreground until SIGTERM instead of as a systemd unit
    #[arg(long)]
    pub foreground: bool,
    #[command(flatten)]
    pub directories: Directories,
}

#[derive(Debug, Args)]
pub struct Export {
    /// File to write; an existing one is replaced once the snapshot is complete
    #[arg(required_unless_present = "to_kubeadm")]
    pub file: Option<PathBuf>,
    /// Stop this server, the last one, and start kubeadm's control plane on its data
    #[arg(long, conflicts_with_all = ["file", "profile", "kubeconfig", "context"])]
    pub to_kubeadm: bool,
    /// With --to-kubeadm: make this machine an additional control plane node of the cluster at this address
    #[arg(
        long,
        value_name = "ADDRESS",
        requires = "to_kubeadm",
        conflicts_with = "file"
    )]
    pub join: Option<String>,
    /// Directory with kubeadm's manifests and keys
    #[arg(long, value_name = "DIRECTORY", default_value = "/etc/kubernetes")]
    pub kubeadm_directory: PathBuf,
    #[command(flatten)]
    pub target: Target,
}

#[derive(Debug, Args)]
pub struct Upgrade {
    /// Binary to install [default: this one]
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
    /// Reject the binary unless it has this SHA-256 digest
    #[arg(long, value_name = "HEX")]
    pub sha256: Option<String>,
    /// The order of `trireme apply` that this machine carries out
    #[arg(long, hide = true, value_name = "HEX", conflicts_with_all = ["binary", "sha256", "force"])]
    pub order: Option<String>,
    /// Don't wait for the cluster, and install a binary that has failed on another machine
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub target: Target,
}
