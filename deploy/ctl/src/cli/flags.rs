//! Marks the flags that neither the environment nor the settings file can set.

/// The id of a flag that only the command line can set starts with this. A member's environment has `KUORUM_DATA_DIR`,
/// which must not turn a backup of the cluster into one of that directory.
pub const COMMAND_LINE_ONLY: &str = "command_line_only";

/// The help heading of the flags for converting etcd's data, which also only the command line can set. A front-end's
/// `KUORUM_ETCD_PREFIX` must not make the restore of a backup fail.
pub const CONVERSION_HEADING: &str = "Converting etcd's data";
