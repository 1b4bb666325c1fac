//! `conclave secrets …`, `conclave auth …` and `conclave audit …`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Subcommand)]
pub(crate) enum Secrets {
    /// Show what is mounted
    List {
        /// Show TTLs and UUIDs too
        #[arg(long)]
        detailed: bool,
    },
    /// Mount an engine
    Enable {
        /// Where; without it the engine's name
        #[arg(long, value_name = "PATH")]
        path: Option<String>,
        /// KV's version: 1 or 2
        #[arg(long, value_name = "N")]
        version: Option<u8>,
        #[command(flatten)]
        settings: EngineSettings,
        /// kv, or kv-v2 for version 2
        #[arg(value_name = "ENGINE")]
        kind: String,
    },
    /// Unmount an engine, and delete all that is in it
    Disable {
        /// Where it is mounted
        path: String,
    },
    /// Change the settings of a mount
    Tune {
        #[command(flatten)]
        settings: EngineSettings,
        /// Where it is mounted
        path: String,
    },
    /// Move an engine to another path, with all that is in it
    Move(MountMove),
}

#[derive(Args)]
pub(crate) struct MountMove {
    /// Where it is mounted
    pub(crate) from: String,
    /// Where it is to be
    pub(crate) to: String,
}

#[derive(Subcommand)]
pub(crate) enum Auth {
    /// Show the ways to log in
    List {
        /// Show TTLs and UUIDs too
        #[arg(long)]
        detailed: bool,
    },
    /// Turn a way to log in on
    Enable {
        /// Where; without it the method's name
        #[arg(long, value_name = "PATH")]
        path: Option<String>,
        #[command(flatten)]
        settings: MountSettings,
        /// Its type: userpass, approle, ldap, radius, github, webauthn, jwt, oidc, kubernetes or cert
        #[arg(value_name = "METHOD")]
        kind: String,
    },
    /// Turn a way to log in off: its users and roles are deleted, and the tokens that it gave end
    Disable {
        /// Where it is mounted
        path: String,
    },
    /// Change the settings of a way to log in
    Tune {
        #[command(flatten)]
        settings: MountSettings,
        /// Lock a name after so many failed logins. 0: the default, 5
        #[arg(long, value_name = "N")]
        user_lockout_threshold: Option<u64>,
        /// Lock it for so long
        #[arg(long, value_name = "DURATION")]
        user_lockout_duration: Option<String>,
        /// Forget failed logins after so long
        #[arg(long, value_name = "DURATION")]
        user_lockout_counter_reset_duration: Option<String>,
        /// Never lock a name
        #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
        user_lockout_disable: Option<bool>,
        /// Where it is mounted
        path: String,
    },
    /// Move a way to log in to another path, with its users and roles
    Move(MountMove),
}

/// What every mount can be told.
#[derive(Args)]
pub(crate) struct MountSettings {
    /// For people
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<String>,
    /// How long its tokens and leases live, where nothing else says so
    #[arg(long, value_name = "DURATION")]
    pub(crate) default_lease_ttl: Option<String>,
    /// How long they live at most
    #[arg(long, value_name = "DURATION")]
    pub(crate) max_lease_ttl: Option<String>,
    /// unauth: shown to everybody, also before they log in; hidden: to who may do anything below it
    #[arg(long, value_name = "TO_WHOM")]
    pub(crate) listing_visibility: Option<String>,
}

/// The settings of an engine's mount.
#[derive(Args)]
pub(crate) struct EngineSettings {
    #[command(flatten)]
    pub(crate) mount: MountSettings,
    /// A key of sys/managed-keys that the engine may use. Give it once for each key; empty allows none
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(crate) allowed_managed_keys: Option<Vec<String>>,
}

#[derive(Subcommand)]
pub(crate) enum Audit {
    /// Show the devices
    List,
    /// Turn a device on
    Enable {
        /// Its path; without it the device's type
        #[arg(long, value_name = "PATH")]
        path: Option<String>,
        /// For people
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// file, http, socket or syslog
        #[arg(value_name = "TYPE")]
        kind: String,
        /// Options: file_path=/var/log/conclave/audit.log
        #[arg(value_name = "KEY=VALUE")]
        options: Vec<String>,
    },
    /// Turn a device off
    Disable {
        /// Its path
        path: String,
    },
    /// Print signed checkpoints of all audit logs, as the node that answers has seen them; -field=key prints its public key
    Checkpoint,
    /// Check an audit log: exit 0 whole, 2 changed, 1 could not be checked. Needs no server
    Verify(AuditVerify),
}

#[derive(Args)]
pub(crate) struct AuditVerify {
    /// The files of one log, in any order; compressed ones (gzip) too
    #[arg(value_name = "FILE", required = true)]
    pub(crate) files: Vec<PathBuf>,
    /// Checkpoints to compare with, as `conclave audit checkpoint` prints them; may be given several times
    #[arg(long, value_name = "FILE")]
    pub(crate) checkpoint: Vec<PathBuf>,
    /// The public key of a node that must have signed one of them; may be given several times
    #[arg(long, value_name = "KEY")]
    pub(crate) key: Vec<String>,
    /// The folder with the log's hashes; without it the one beside the log, of its name and .tree
    #[arg(long, value_name = "FOLDER")]
    pub(crate) tree: Option<PathBuf>,
    /// Compare these files only: no others are missed
    #[arg(long)]
    pub(crate) part: bool,
    /// The first record that must be there: older ones were deleted on purpose, or are in an archive
    #[arg(long, value_name = "RECORD", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) from: u64,
}
