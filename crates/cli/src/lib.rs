//! The command line: reads arguments, runs one command, tells people what happened.
//!
//! Always: answers go to stdout, errors (with a cure) to stderr; exit codes are 0 done, 1 our own or the caller's fault, 2 the
//! server's answer, as in Vault's CLI; tokens never come from argv. Knows the API only through `client`, the server only
//! through `node`, and of what a server leaves on disk only the journal's format, by `storage`.

#![warn(clippy::print_stderr, clippy::print_stdout)]

mod args;
mod argv;
mod ceremony;
mod commands;
mod connect;
mod data;
mod dev;
mod fault;
mod files;
mod input;
mod json;
mod keyboard;
mod keyring;
mod output;
mod pki;
mod profile;
mod references;
mod server;

use std::process::ExitCode;

use clap::FromArgMatches as _;
use tokio::runtime::{Builder, Runtime};

use args::{Arguments, Command};
use fault::Fault;
use output::Printer;

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    let arguments = match parse(std::env::args_os()) {
        Ok(arguments) => arguments,
        Err(error) => {
            // Help and version are errors to clap, but go to stdout and are no fault. A closed pipe is nobody's fault.
            let _ = error.print();
            let code = if runs_a_program(std::env::args_os()) { commands::run::OWN_ERROR } else { 1 };
            return if error.use_stderr() { ExitCode::from(code) } else { ExitCode::SUCCESS };
        }
    };
    keep_memory_private(&arguments.command);
    match run(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(fault) => fault.report(),
    }
}

/// Arguments in Vault's style (`-format=json`) or in GNU's (`--format json`).
fn parse(argv: impl Iterator<Item = std::ffi::OsString>) -> Result<Arguments, clap::Error> {
    let matches = args::help::command(output::terminal_columns()).try_get_matches_from(argv::normalise(argv))?;
    Arguments::from_arg_matches(&matches)
}

/// Whether `conclave run` is meant, also by arguments that are wrong: its exit codes are the program's.
fn runs_a_program(argv: impl Iterator<Item = std::ffi::OsString>) -> bool {
    let matches = args::help::command(None).ignore_errors(true).try_get_matches_from(argv::normalise(argv));
    matches.is_ok_and(|matches| matches.subcommand_name() == Some("run"))
}

fn run(arguments: Arguments) -> Result<(), Fault> {
    let Arguments { global, command } = arguments;
    profile::choose(global.profile.as_deref())?;
    match command {
        Command::Server(args) if args.dev => client_runtime()?.block_on(dev::run(&server::as_dev(&args)?)),
        Command::Server(args) => server_runtime()?.block_on(server::run(&args)),
        Command::Dev(args) => client_runtime()?.block_on(dev::run(&args)),
        Command::Pkcs11Worker => {
            // It has the root key for a moment. What stands in the way, the node has reported.
            let _ = node::keep_in_memory();
            node::run_pkcs11_worker().map_err(|error| Fault::local(format!("only a node starts this command: {error}")))
        }
        Command::Run(args) => commands::run::run(&global, &args),
        Command::RunAtTerminal(args) => commands::run::run_at_terminal(&args),
        Command::Completion(args) => commands::completion::run(args.shell),
        Command::Version => output::emit(&format!("Conclave {}\n", args::VERSION)),
        command => {
            // Where it cannot be locked, a command of a moment does without.
            let _ = node::keep_in_memory();
            let printer = Printer::new(&global)?;
            client_runtime()?.block_on(commands::run(&global, &printer, command))
        }
    }
}

fn server_runtime() -> Result<Runtime, Fault> {
    /// Tasks that a busy worker runs before it looks at its sockets and timers. With tokio's 61, new requests would come between the stages of those
    /// under way (ADR 52).
    const EVENT_INTERVAL: u32 = 255;
    // What requests have left on a worker's stack (a token in the block of a hash, say) is gone when the worker rests.
    node::build_runtime(Builder::new_multi_thread().event_interval(EVENT_INTERVAL).on_thread_park(crypto::wipe_resting_stack))
        .map_err(|error| Fault::local(format!("start threads: {error}")))
}

/// One command is one conversation: one thread will do.
pub(crate) fn client_runtime() -> Result<Runtime, Fault> {
    Builder::new_current_thread().enable_all().build().map_err(|error| Fault::local(format!("start the runtime: {error}")))
}

/// Shares and tokens pass through here, and must not end up in a core file or with another process of the same user. The limit alone would
/// not do: Linux ignores it where cores are piped to a program.
fn keep_memory_private(command: &Command) {
    use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit};
    // Both are always allowed, so there is nothing to tell. Nodes that `dev` starts inherit the limit, and do the other by themselves. The
    // program of `run` has its own limit.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    if !matches!(command, Command::Run(_) | Command::RunAtTerminal(_)) {
        let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    }
}
