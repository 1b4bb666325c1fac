//! What can be typed. Shapes only; the commands are in `commands` and `dev`. Each family of commands has a room of its own.

mod access;
mod access_review;
mod agent;
mod alerts;
mod approval;
mod ceremony;
mod events;
pub(crate) mod help;
mod import;
mod journal;
mod kms_provider;
mod kv;
mod leaks;
mod lease;
mod members;
mod mounts;
mod operator;
mod raw;
mod references;
mod rotation;
mod scan;
mod snapshot;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

pub(crate) use access::{Login, Policy, Token, TokenChoice, TokenCreate, Unwrap};
pub(crate) use access_review::AccessReview;
pub(crate) use agent::Agent;
pub(crate) use alerts::{Alerts, AlertsReplay};
pub(crate) use approval::Access;
pub(crate) use ceremony::{
    GenerateRoot, HandOut, Holders, Init, Rehearse, Rekey, Rotation as KeyRotation, Seal, SealChange, Seals, ShareAsProof, ShareSheet,
    Shares, Unseal, VerifyShare,
};
pub(crate) use events::Events;
pub(crate) use import::Import;
pub(crate) use journal::{Journal, JournalPlaces, JournalRecord, JournalShow, JournalVerify};
pub(crate) use kms_provider::KmsProvider;
pub(crate) use kv::{Kv, KvMetadata, MetadataChange, Transaction};
pub(crate) use leaks::{Leaks, LeaksFind};
pub(crate) use lease::{Lease, Namespace};
pub(crate) use members::{Autopilot, AutopilotConfig, JoinCluster, Members, MembersVerb, Raft, RecoverMembers};
pub(crate) use mounts::{Audit, AuditVerify, Auth, EngineSettings, MountMove, MountSettings, Secrets};
pub(crate) use operator::{Certs, Debug, DebugTarget, JoinToken, Operator, Raise, Reencrypt, Top, Upgrade};
pub(crate) use raw::{Path, Read, Write};
pub(crate) use references::{Export, Inject, Run, RunAtTerminal, Sources};
pub(crate) use rotation::{Rotation, RotationAdd, RotationProvider, RotationVerb};
pub(crate) use scan::Scan;
pub(crate) use snapshot::{Snapshot, SnapshotExtract, SnapshotRestore, SnapshotSave, SnapshotVerify};

/// As Vault's clients expect it: the second word of `-version` is the version, behind a `v`.
pub(crate) const VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"));

/// Self-hosted secrets service: a cluster that opens only when enough key holders agree.
///
/// Flags may be written with one dash, as in Vault's CLI. The token comes from CONCLAVE_TOKEN, BAO_TOKEN, VAULT_TOKEN, or the
/// file that `conclave login` writes. Exit codes: 0 done, 1 local error, 2 the server's error.
#[derive(Parser)]
#[command(name = "conclave", bin_name = "conclave", display_name = "Conclave", version = VERSION, propagate_version = false)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Where the cluster is, and how answers are shown.
#[derive(Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// A cluster of ~/.config/conclave/profiles.toml, with a token of its own; the environment's address and token do not count then [env: CONCLAVE_PROFILE]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) profile: Option<String>,
    /// A node's API address, or several with commas [env: CONCLAVE_ADDRS, CONCLAVE_ADDR, BAO_ADDR, VAULT_ADDR]
    #[arg(long, global = true, value_name = "URL", value_delimiter = ',')]
    pub(crate) address: Vec<String>,
    /// PEM file of the authorities to trust [env: CONCLAVE_CACERT, BAO_CACERT, VAULT_CACERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca_cert: Option<PathBuf>,
    /// Folder of such files; -ca-cert goes before it [env: …_CAPATH]
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) ca_path: Option<PathBuf>,
    /// PEM file of the certificate to show to servers that ask for one [env: …_CLIENT_CERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) client_cert: Option<PathBuf>,
    /// PEM file of its private key [env: …_CLIENT_KEY]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) client_key: Option<PathBuf>,
    /// Accept any certificate: for experiments only [env: …_SKIP_VERIFY]
    #[arg(long, global = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) tls_skip_verify: Option<bool>,
    /// The name that the server's certificate must carry [env: …_TLS_SERVER_NAME]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) tls_server_name: Option<String>,
    /// The namespace of the request [env: …_NAMESPACE]
    #[arg(long, global = true, value_name = "PATH")]
    pub(crate) namespace: Option<String>,
    /// Wrap the answer for so long: a token that gives it once is shown instead [env: …_WRAP_TTL]
    #[arg(long, global = true, value_name = "TTL")]
    pub(crate) wrap_ttl: Option<String>,
    /// Let reads lack what was acknowledged within this time (500ms): they need no other node then [env: CONCLAVE_MAX_STALENESS]
    #[arg(long, global = true, value_name = "DURATION")]
    pub(crate) max_staleness: Option<String>,
    /// How reads are made certain, where that is to be stricter than the node's configuration [env: CONCLAVE_READ_CONSISTENCY]
    #[arg(long, global = true, value_name = "HOW", conflicts_with = "max_staleness")]
    pub(crate) read_consistency: Option<Consistency>,
    /// How answers are shown [env: CONCLAVE_FORMAT, BAO_FORMAT, VAULT_FORMAT]
    #[arg(long, global = true, value_name = "FORMAT", value_parser = FormatChoice::among(["table", "json", "yaml"]))]
    pub(crate) format: Option<FormatChoice>,
    /// Show only this field of the answer
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) field: Option<String>,
}

/// How a read is made certain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Consistency {
    /// As the node's configuration says.
    Lease,
    /// The leader asks a quorum.
    Quorum,
}

/// How answers are shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people.
    Table,
    /// The API's JSON.
    Json,
    /// The same as YAML.
    Yaml,
}

/// What `-format` can be given: one option of all commands, of which `export` takes other values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum FormatChoice {
    Table,
    Json,
    Yaml,
    Dotenv,
    Shell,
    Docker,
}

impl FormatChoice {
    /// Takes these only.
    fn among<const N: usize>(names: [&'static str; N]) -> impl clap::builder::TypedValueParser<Value = FormatChoice> {
        use clap::builder::{PossibleValuesParser, TypedValueParser as _};
        PossibleValuesParser::new(names).map(|name| FormatChoice::from_str(&name, false).expect("each name is one of ours"))
    }
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run one node, by its configuration file
    Server(Server),
    /// Runs an HSM's library for the node that starts this process
    #[command(hide = true)]
    Pkcs11Worker,
    /// Start a whole cluster on this machine, to try things out
    Dev(Dev),
    /// Show whether the node is sealed: exit 0 open, 2 sealed, 1 no answer
    Status(Status),
    /// Keys, members and certificates
    #[command(subcommand)]
    Operator(Operator),
    /// Run a program with secrets in its environment
    Run(Run),
    /// Runs a program that `run` masks at a terminal of its own
    #[command(hide = true)]
    RunAtTerminal(RunAtTerminal),
    /// Print variables with secrets, for a file or a shell
    Export(Export),
    /// Fill a template with secrets
    Inject(Inject),
    /// Keep a token and files with secrets up to date, by a configuration of Vault's or OpenBao's agent
    Agent(Agent),
    /// Secrets in the key-value store
    #[command(subcommand)]
    Kv(Kv),
    /// Secrets engines
    #[command(subcommand)]
    Secrets(Secrets),
    /// Ways to log in
    #[command(subcommand)]
    Auth(Auth),
    /// Audit devices
    #[command(subcommand)]
    Audit(Audit),
    /// API secrets that are replaced on schedule
    Rotation(Rotation),
    /// Follow what changes, as it happens
    Events(Events),
    /// Find the secrets that have a value, such as one that has leaked
    #[command(subcommand)]
    Leaks(Leaks),
    /// Copy secrets and policies from a running Vault, OpenBao or Conclave
    Import(Import),
    /// Find secrets in source code: exit 0 none, 3 some
    Scan(Scan),
    /// Encrypt the secrets of a Kubernetes cluster with a transit key (KMS v2)
    KmsProvider(KmsProvider),
    /// Policies: who may do what, who can, and why not
    #[command(subcommand)]
    Policy(Policy),
    /// Access for a limited time, which others approve, and rights that nobody uses
    #[command(subcommand)]
    Access(Access),
    /// Unusual use of secrets
    #[command(subcommand)]
    Alerts(Alerts),
    /// Several reads and writes of secrets as one: all are done, at one state, or none
    Transaction(Transaction),
    /// Tokens
    #[command(subcommand)]
    Token(Token),
    /// Credentials that end by themselves
    #[command(subcommand)]
    Lease(Lease),
    /// Parts of the cluster with their own mounts, users and policies
    #[command(subcommand)]
    Namespace(Namespace),
    /// Print the token in use, for scripts
    #[command(subcommand)]
    Print(Print),
    /// Get a token, or check one (typed, or one line on stdin), and keep it for later commands
    Login(Login),
    /// Show what a wrapping token (typed, or one line on stdin) holds; that works once
    Unwrap(Unwrap),
    /// Read any path
    Read(Read),
    /// Write any path
    Write(Write),
    /// List below any path
    List(Path),
    /// Delete any path
    Delete(Path),
    /// Show what a path of the API does, and what it takes
    PathHelp(Path),
    /// Print a completion script for a shell
    Completion(Completion),
    /// Print the version
    Version,
}

#[derive(Subcommand)]
pub(crate) enum Print {
    /// Print the token in use
    Token,
}

#[derive(Args)]
pub(crate) struct Server {
    /// The configuration file (HCL or JSON), or a folder of them; may be given several times
    #[arg(long, value_name = "FILE", required_unless_present = "dev")]
    pub(crate) config: Vec<PathBuf>,
    /// In place of a configuration: one node to try things out, as `conclave dev --nodes 1` starts it
    #[arg(long, conflicts_with_all = ["config", "check"])]
    pub(crate) dev: bool,
    /// With -dev: where it listens; on 127.0.0.1 only
    #[arg(long, value_name = "ADDRESS", conflicts_with = "config", default_value = "127.0.0.1:8200", hide_default_value = true)]
    pub(crate) dev_listen_address: std::net::SocketAddr,
    /// With -dev: TLS for clients
    #[arg(long, conflicts_with = "config")]
    pub(crate) dev_tls: bool,
    /// While the node belongs to no cluster: the API address of a node to join; may be given several times, beside the configuration's retry_join
    #[arg(long, value_name = "ADDRESS", conflicts_with = "dev")]
    pub(crate) join: Vec<String>,
    /// With -join: the file with the join token. Without it, the token is in CONCLAVE_JOIN_TOKEN, or the cluster's shares are entered at this node
    #[arg(long, value_name = "FILE", requires = "join")]
    pub(crate) join_token_file: Option<PathBuf>,
    /// Only say whether the configuration is right
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", action = clap::ArgAction::Set, hide_default_value = true, hide_possible_values = true, value_name = "BOOL")]
    pub(crate) check: bool,
    /// Stop when stdin is closed: a parent that dies, however it dies, takes the node along
    #[arg(long, hide = true)]
    pub(crate) stop_on_stdin_close: bool,
}

#[derive(Args)]
pub(crate) struct Status {
    /// Exit 0 also when it is sealed or has no keys yet: it answers. For the health checks of containers
    #[arg(long)]
    pub(crate) live: bool,
}

#[derive(Args)]
pub(crate) struct Dev {
    /// How many nodes: 1, 3 or 5 [default: 3]
    #[arg(long, value_name = "N")]
    pub(crate) nodes: Option<u8>,
    /// The first port; each node takes two. 0 picks free ones [default: 8200]
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// TLS for clients too, with the cluster's own authority (nodes always speak TLS to each other)
    #[arg(long)]
    pub(crate) tls: bool,
    /// Keep everything here; the next start is sealed and asks for shares. Otherwise a temporary folder is used, and removed
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Write what a script needs to know (one JSON object with the root token and the shares) here, once the cluster serves
    #[arg(long, value_name = "FILE")]
    pub(crate) ready_file: Option<PathBuf>,
    /// No live view
    #[arg(long)]
    pub(crate) quiet: bool,
    /// Show something: rotation replaces the secrets of a mock provider while the leader is killed
    #[arg(long, value_name = "WHAT", conflicts_with_all = ["data_dir", "sealed", "uninitialized"])]
    pub(crate) demo: Option<Demo>,
    /// Stop before the unseal ceremony
    #[arg(long, conflicts_with = "uninitialized")]
    pub(crate) sealed: bool,
    /// Stop before init
    #[arg(long)]
    pub(crate) uninitialized: bool,
    /// Written into each node's configuration, if set. There is no flag for it: only the rehearsal sets it.
    #[arg(skip)]
    pub(crate) performance_multiplier: Option<u32>,
}

/// What `conclave dev --demo` shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Demo {
    /// API secrets that are rotated without a refused call.
    Rotation,
}

#[derive(Args)]
pub(crate) struct Completion {
    /// For which shell
    pub(crate) shell: clap_complete::Shell,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn vaults_own_lines_are_understood() {
        for line in [
            "conclave server -config x.hcl",
            "conclave server -config=x.hcl -check",
            "conclave server -config=x.hcl -config conf.d",
            "conclave server -dev",
            "conclave server -dev -dev-listen-address=127.0.0.1:0 -dev-tls",
            "conclave operator init -key-shares=5 -key-threshold=3 -format=json",
            "conclave operator init -n=1 -t 1",
            "conclave operator setup",
            "conclave operator unseal",
            "conclave operator unseal -",
            "conclave operator unseal -migrate",
            "conclave operator unseal -without=n3",
            "conclave operator init -holders=Ada,Grace -recipients=age1x,b.asc -root-token-pgp-key=c.asc -share-sheets=sheets -n=2 -t=2",
            "conclave operator init -key-shares=1 -key-threshold=1 -pgp-keys=ada.asc",
            "conclave operator seal -node=n2",
            "conclave operator rekey -init -key-shares=5 -key-threshold=3 -pgp-keys=a,b,c,d,e -backup -target=barrier",
            "conclave operator rekey -nonce=x -",
            "conclave operator rekey -verify -nonce=x -",
            "conclave operator rekey -verify -status",
            "conclave operator rekey -verify -cancel",
            "conclave operator rekey -cancel -share=-",
            "conclave operator rekey -backup-retrieve",
            "conclave operator rekey -add-holder=Alan -remove-holder=Grace -hand-out",
            "conclave operator rotate-keys -init",
            "conclave operator generate-root -init -otp=x",
            "conclave operator generate-root -init -pgp-key=ada.asc",
            "conclave operator generate-root -decode x -otp y",
            "conclave operator generate-root -generate-otp",
            "conclave operator generate-root -nonce=x -",
            "conclave operator rotate",
            "conclave operator rekey -reencrypt",
            "conclave operator reencrypt",
            "conclave operator reencrypt -status",
            "conclave operator members",
            "conclave operator members list -format=json",
            "conclave operator members add n4 -cluster-addr=https://n4:8201 -api-addr=https://n4:8200 -non-voter",
            "conclave operator members remove n3 -force",
            "conclave operator members replace n3 n4",
            "conclave operator members transfer",
            "conclave operator members transfer n2 -force",
            "conclave operator step-down",
            "conclave operator raft list-peers",
            "conclave operator raft join https://n1:8200",
            "conclave operator raft join -retry -non-voter -leader-ca-cert=@ca.pem -join-token-file=token https://n1:8200",
            "conclave operator raft remove-peer n3",
            "conclave operator raft autopilot state",
            "conclave operator raft autopilot set-config -cleanup-dead-servers -min-quorum=3",
            "conclave operator raft autopilot set-config -cleanup-dead-servers=false -server-stabilization-time=30s",
            "conclave operator key-status",
            "conclave operator rotation -max-operations=1000000 -interval=720h -enabled=false",
            "conclave operator shares -within=30d -margin=2 -strict",
            "conclave operator verify-share",
            "conclave operator top -once -interval=1s -format=json",
            "conclave operator debug -duration=10s -interval=1s -metrics-interval=1s -output=b.tar.gz -target=log -target=server-status",
            "conclave operator seals list",
            "conclave operator seals add 2026 -share=-",
            "conclave operator seals remove 2026",
            "conclave operator rehearse -yes -key-shares=5 -key-threshold=3",
            "conclave -address=http://a,http://b status",
            "conclave status -tls-skip-verify",
            "conclave status -live",
            "conclave status -ca-path=cas -client-cert=c.pem -client-key=k.pem",
            "conclave operator certs -out=a -folders=b -keep -owner=65532:65532 n1=a n2=b",
            "conclave kv put -cas=0 secret/a x=1 y=@f",
            "conclave kv put -mount=secret a -",
            "conclave kv list -mount=secret",
            "conclave kv get -version=2 -field=x secret/a",
            "conclave kv destroy -versions=1,2 secret/a",
            "conclave secrets enable -path=k2 -version=2 kv",
            "conclave secrets tune -default-lease-ttl=1h -max-lease-ttl=2h -description=x secret/",
            "conclave secrets disable secret/",
            "conclave auth list",
            "conclave auth enable -path=people -description=x userpass",
            "conclave auth tune -user-lockout-threshold=10 -user-lockout-duration=10m -user-lockout-disable userpass/",
            "conclave auth disable people/",
            "conclave path-help auth/userpass/users/alice",
            "conclave audit enable file file_path=/tmp/a",
            "conclave audit checkpoint -field=key",
            "conclave audit verify -checkpoint=a -checkpoint=b -key=n1+x+y -tree=t -part -from=5 audit.log audit.log.1.gz",
            "conclave write -f sys/x",
            "conclave read -namespace=team -wrap-ttl=5m secret/data/a",
            "conclave kv move secret/a/ other/a/ -overwrite",
            "conclave kv copy secret/a other/a",
            "conclave policy who-can secret/data/a -capability=update",
            "conclave policy explain 0b1b6a3e-0000-0000-0000-000000000000",
            "conclave policy write app -",
            "conclave access request -reason=x -duration=1h -capability=read,list secret/data/a secret/data/b/*",
            "conclave access list -own",
            "conclave access approve 0b1b6a3e",
            "conclave access revoke 0b1b6a3e -reason=x",
            "conclave alerts list -closed",
            "conclave alerts mute 17 -for=7d -reason=x",
            "conclave alerts replay -since=30d a.log b.log",
            "conclave transaction -",
            "conclave kv patch -cas=3 secret/a x=y",
            "conclave kv rollback -version=2 secret/a",
            "conclave kv diff -from=1 -to=2 -values secret/a",
            "conclave kv list -recursive secret/a",
            "conclave kv metadata put -max-versions=5 -cas-required -delete-version-after=30d -custom-metadata=a=b secret/a",
            "conclave kv metadata patch -cas-required=false -remove-custom-metadata=a secret/a",
            "conclave secrets move secret/ old/",
            "conclave auth move people/ staff/",
            "conclave lease renew -increment=1h database/creds/app/x",
            "conclave lease revoke -prefix -force database/creds/",
            "conclave namespace create -custom-metadata=team=a team",
            "conclave namespace patch -remove-custom-metadata=team team",
            "conclave print token",
            "conclave scan -staged -live -baseline=b -sarif=s .",
            "conclave scan -history src",
            "conclave import -from=https://vault:8200 -from-ca-cert=a -from-namespace=b -mount=secret -mount=kv -no-policies -dry-run",
            "conclave scan -since=main",
            "conclave login",
            "conclave login -",
            "conclave login -method=userpass -path=people username=ann",
            "conclave token create -policy=a -policy b -ttl=1h -type=batch -orphan -use-limit=3 -metadata team=x",
            "conclave token lookup -accessor x",
            "conclave token renew -increment=1h",
            "conclave token revoke -self",
            "conclave token revoke -",
            "conclave unwrap -",
            "conclave dev --nodes 3 --port 0 --tls --quiet",
            "conclave run -- env",
            "conclave run -e A=secret/a#b -env-file=.env -keep-env -pristine -pass-token -allow=PATH -- sh -c x -format=json",
            "conclave export -format=docker -e A=secret/a#b",
            "conclave inject -i a -o b",
            "conclave agent -config=a.hcl -config=b.json -exit-after-auth -log-level=debug",
            "conclave kms-provider -key=k8s -mount=team/transit -socket=/run/kms.sock -token-file=token -ca-cert=ca.pem",
        ] {
            let argv = crate::argv::normalise(line.split(' ').map(std::ffi::OsString::from));
            if let Err(error) = Arguments::command().try_get_matches_from(argv) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        for line in [
            "conclave server",
            "conclave server -dev -config=x.hcl",
            "conclave server -dev-tls -config=x.hcl",
            "conclave server -dev-listen-address=127.0.0.1:1 -config=x.hcl",
            "conclave server -dev-tls",
            "conclave operator init -key-shares=0",
            "conclave operator init -key-shares=256",
            "conclave operator init -pgp-keys=a -recipients=b",
            "conclave operator init -share-sheets=a -hand-out",
            "conclave operator unseal -reset -migrate",
            "conclave operator members remove",
            "conclave operator members add n4",
            "conclave operator members transfer -force",
            "conclave operator raft autopilot set-config",
            "conclave operator raft join -leader-client-cert=@n1.pem https://n1:8200",
            "conclave operator rekey -init -cancel",
            "conclave operator rekey -init -verify",
            "conclave operator rekey -add-holder=Alan -holders=Ada",
            "conclave operator rekey -add-holder=Alan -key-shares=6",
            "conclave operator generate-root -decode=x",
            "conclave operator generate-root -init -otp=x -pgp-key=y",
            "conclave operator generate-root -init -status",
            "conclave operator rehearse -key-shares=2",
            "conclave kv put -cas=-1 secret/a x=1",
            "conclave kv undelete secret/a",
            "conclave kv put secret/a",
            "conclave dev --sealed --uninitialized",
            "conclave status -format=xml",
            "conclave write sys/x",
            "conclave -token=x status",
            "conclave kv move secret/a",
            "conclave token revoke -self -accessor=x",
            "conclave token lookup -accessor=x -",
            "conclave transaction",
            "conclave policy explain",
            "conclave run env",
            "conclave run",
            "conclave export -format=toml",
            "conclave export -format=table",
            "conclave status -format=docker",
            "conclave access request secret/data/a",
            "conclave kms-provider",
            "conclave agent",
        ] {
            let argv = crate::argv::normalise(line.split(' ').map(std::ffi::OsString::from));
            assert!(Arguments::command().try_get_matches_from(argv).is_err(), "{line}");
        }
    }
}
