//! The names by which the built-in provisioner, the scheduler and node agents agree on volumes that are
//! directories on a node. They are Trireme's own.

/// The provisioner's name in StorageClasses.
pub const PROVISIONER: &str = "trireme.io/folder";
/// The name of the built-in default StorageClass.
pub const DEFAULT_CLASS: &str = "standard";
/// The node annotation that names the parent directory of the node's volumes. A kubelet's node has none.
pub const VOLUMES_DIRECTORY: &str = "trireme.io/volumes-folder";
/// The PV annotation that records that a pod has run with the volume's directory.
pub const USED: &str = "trireme.io/folder-used";
/// The PV annotation that names the node with the volume's directory.
pub const NODE: &str = "trireme.io/node";
/// The finalizer that keeps a PV until its directory is deleted.
pub const FINALIZER: &str = "trireme.io/folder";
/// The node annotation that lists the directories of the node's volumes, with commas between them.
pub const DIRECTORIES: &str = "trireme.io/volume-directories";
