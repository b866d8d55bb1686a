//! Implementation of the commands.

mod alarm;
mod auth;
mod backup;
pub(crate) mod bundled;
mod check;
mod concurrency;
mod connection_flags;
mod data;
mod destination;
mod doctor;
mod elect;
mod endpoint;
mod insight;
pub(crate) mod interrupt;
mod invocation;
mod kv;
mod kv_requests;
mod lease;
mod liveness;
mod lock;
mod ls;
mod member;
mod mirror;
mod neighbours;
mod offline;
mod past;
mod process_tree;
mod prune;
mod refusal;
mod renewal;
mod replace;
mod retry;
mod role;
mod scrub;
mod selection;
mod shadow;
mod snapshot;
mod system;
mod top;
mod transfer;
mod txn;
mod undo;
mod user;
mod v2;
mod watch;

use quorate_go_std::pflag::{Flags, ParseError};

use crate::cli::command_tree::{Action, Chosen, choose};
use crate::cli::programs::{is_etcdutl, is_quoratectl, root};
use crate::cli::{completion, help};
use crate::failure::{Failure, Outcome, exit_status};
use crate::log;
use crate::terminal::{print, print_error};

pub(crate) use invocation::Invocation;

/// Version of etcd whose behaviour this program has.
const ETCD_VERSION: &str = "3.7.1";
const API_VERSION: &str = "3.7";

/// Runs the command given by `args`, which do not include the program's name. Also handles shell completion, help and
/// usage errors.
pub(crate) fn main(program: &'static str, args: &[Vec<u8>]) -> Outcome {
    if let Some((first, words)) = args.split_first()
        && let Some(candidates) = completion::respond(program, first, words)
    {
        print(candidates.as_bytes());
        return Ok(());
    }
    if args == [b"--version"] {
        print(concat!("quoratectl ", env!("CARGO_PKG_VERSION"), "\n").as_bytes());
        return Ok(());
    }
    let chosen = match choose(root(program), program, args) {
        Ok(chosen) => chosen,
        Err(text) => {
            print_error(&format!("Error: {text}\nRun '{program} --help' for usage."));
            return Err(usage_failure(program, &text));
        }
    };
    let mut flags = Flags::new(chosen.flags());
    let parsed = flags.parse(&chosen.args).and_then(|positional| {
        check_usage(&chosen, program, &flags, positional).map_err(ParseError::Bad)
    });
    let positional = match parsed {
        Ok(positional) => positional,
        Err(ParseError::Help) => return show_help(&chosen, program),
        Err(ParseError::Bad(text)) => {
            print_error(&format!("Error: {text}\n{}", help::usage(&chosen, program)));
            return Err(usage_failure(program, &text));
        }
    };
    if is_etcdutl(&chosen) {
        log::use_console_format();
    }
    let text = match chosen.command().action {
        None => return show_help(&chosen, program),
        Some(Action::Help) => return help_on(program, &positional),
        Some(Action::Options) => help::options(),
        Some(Action::Completion) => completion::script(program, &positional[0]).unwrap_or_default(),
        Some(Action::Version) => version(&chosen),
        Some(action) => return run_action(action, Invocation::new(chosen, flags, positional)),
    };
    print(text.as_bytes());
    Ok(())
}

/// Returns the output of `version`. It begins with the lines of etcd's program, which scripts expect.
fn version(chosen: &Chosen) -> String {
    let program = if is_etcdutl(chosen) {
        "etcdutl"
    } else {
        "etcdctl"
    };
    let mut text = format!("{program} version: {ETCD_VERSION}\nAPI version: {API_VERSION}\n");
    if is_quoratectl(chosen) {
        text += concat!("Quorate release: ", env!("CARGO_PKG_VERSION"), "\n");
    }
    text
}

/// Checks required flags and arguments, in the cases where etcd's programs print the usage after an error. Returns
/// `args` unchanged, or the error text.
fn check_usage(
    chosen: &Chosen,
    program: &str,
    flags: &Flags,
    args: Vec<Vec<u8>>,
) -> Result<Vec<Vec<u8>>, String> {
    let required: &[&str] = match chosen.command().action {
        Some(Action::HashKv | Action::Completion) if args.len() != 1 => {
            return Err(format!("accepts 1 arg(s), received {}", args.len()));
        }
        Some(Action::Completion) if completion::script(program, &args[0]).is_none() => {
            return Err(format!(
                "invalid argument {} for \"{program} completion\"",
                quorate_go_std::quote(&args[0])
            ));
        }
        Some(Action::DefragOffline) => &["data-dir"],
        Some(Action::Migrate) => &["data-dir", "target-version"],
        _ => &[],
    };
    let missing: Vec<&str> = required
        .iter()
        .copied()
        .filter(|name| !flags.is_given(name))
        .collect();
    if missing.is_empty() {
        return Ok(args);
    }
    Err(format!(
        "required flag(s) \"{}\" not set",
        missing.join("\", \"")
    ))
}

/// Returns the failure for a usage error that was already printed. For etcdutl, first prints the error `text` again as
/// the last line.
fn usage_failure(program: &str, text: &str) -> Failure {
    if program == "etcdutl" {
        print_error(&format!("Error: {text}"));
    }
    Failure::silent(exit_status::ERROR)
}

/// Runs a command: directly if it only works on files, otherwise on a new tokio runtime.
fn run_action(action: Action, invocation: Invocation) -> Outcome {
    match action {
        Action::DataDropEtcd => data::drop_etcd(&invocation),
        Action::DataExportLog => data::export_log(&invocation),
        Action::DataInspect => data::inspect(&invocation),
        Action::DataSalvage => data::salvage(&invocation),
        Action::DataToEtcd => data::to_etcd(&invocation),
        Action::SnapshotRestore => snapshot::restore(&invocation),
        Action::SnapshotStatus => snapshot::status(&invocation),
        Action::HashKv => offline::hash_kv(&invocation),
        Action::Migrate => offline::migrate(&invocation.flags),
        Action::DefragOffline => offline::defrag_with_log(&invocation.flags),
        Action::Defrag if !invocation.flags.bytes("data-dir").is_empty() => {
            offline::defrag(&invocation.flags)
        }
        action => with_runtime(action, invocation),
    }
}

fn show_help(chosen: &Chosen, program: &str) -> Outcome {
    print(help::help(chosen, program).as_bytes());
    Ok(())
}

/// Prints the help of the command that `words` name. For an unknown one, prints the general usage on standard error,
/// and still succeeds.
fn help_on(program: &str, words: &[Vec<u8>]) -> Outcome {
    let top = Chosen {
        path: vec![root(program)],
        args: Vec::new(),
    };
    match choose(root(program), program, words) {
        Ok(chosen) if chosen.path.len() > 1 || words.is_empty() => show_help(&chosen, program),
        _ => {
            let topics: Vec<String> = words
                .iter()
                .map(|w| format!("`{}`", String::from_utf8_lossy(w)))
                .collect();
            print_error(&format!(
                "Unknown help topic [{}]\n{}",
                topics.join(" "),
                help::usage(&top, program).trim_end()
            ));
            Ok(())
        }
    }
}

/// Runs a command on a new single-threaded tokio runtime, and waits for its end.
fn with_runtime(action: Action, invocation: Invocation) -> Outcome {
    // Boxed because the future is as large as that of the largest command.
    block_on(Box::pin(run(action, invocation)))
}

fn block_on(command: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|e| Failure::error(e.to_string()))?;
    let outcome = tokio::task::LocalSet::new().block_on(&runtime, command);
    // A thread may still be waiting for standard input; the program must not wait for it.
    runtime.shutdown_background();
    outcome
}

/// Runs a command that connects to a cluster or an archive. Does nothing for other commands.
async fn run(action: Action, invocation: Invocation) -> Outcome {
    match action {
        Action::Get => kv::get(invocation).await,
        Action::Put => kv::put(invocation).await,
        Action::Del => kv::del(invocation).await,
        Action::Compaction => kv::compaction(invocation).await,
        Action::Txn => txn::txn(invocation).await,
        Action::Watch => watch::watch(invocation).await,
        Action::Lock => lock::lock(invocation).await,
        Action::Elect => elect::elect(invocation).await,
        Action::LeaseGrant => lease::grant(invocation).await,
        Action::LeaseRevoke => lease::revoke(invocation).await,
        Action::LeaseTimeToLive => lease::time_to_live(invocation).await,
        Action::LeaseList => lease::list(invocation).await,
        Action::LeaseKeepAlive => lease::keep_alive(invocation).await,
        Action::AlarmList => alarm::list(invocation).await,
        Action::AlarmDisarm => alarm::disarm(invocation).await,
        Action::EndpointHealth => endpoint::health(invocation).await,
        Action::EndpointStatus => endpoint::status(invocation).await,
        Action::EndpointHashKv => endpoint::hash_kv(invocation).await,
        Action::Defrag => endpoint::defrag(invocation).await,
        Action::MoveLeader => endpoint::move_leader(invocation).await,
        Action::DowngradeCancel | Action::DowngradeEnable | Action::DowngradeValidate => {
            member::downgrade(invocation, action).await
        }
        Action::SnapshotSave => snapshot::save(invocation).await,
        Action::MemberList => member::list(invocation).await,
        Action::MemberAdd => member::add(invocation).await,
        Action::MemberRemove => member::remove(invocation).await,
        Action::MemberUpdate => member::update(invocation).await,
        Action::MemberPromote => member::promote(invocation).await,
        Action::AuthEnable => auth::enable(invocation).await,
        Action::AuthDisable => auth::disable(invocation).await,
        Action::AuthStatus => auth::status(invocation).await,
        Action::UserAdd => user::add(invocation).await,
        Action::UserDelete => user::delete(invocation).await,
        Action::UserGet => user::get(invocation).await,
        Action::UserList => user::list(invocation).await,
        Action::UserPasswd => user::passwd(invocation).await,
        Action::UserGrantRole => user::grant_role(invocation).await,
        Action::UserRevokeRole => user::revoke_role(invocation).await,
        Action::V2Export => v2::export(invocation).await,
        Action::V2Import => v2::import(invocation).await,
        Action::RoleAdd => role::add(invocation).await,
        Action::RoleDelete => role::delete(invocation).await,
        Action::RoleGet => role::get(invocation).await,
        Action::RoleList => role::list(invocation).await,
        Action::RoleGrantPermission => role::grant_permission(invocation).await,
        Action::RoleRevokePermission => role::revoke_permission(invocation).await,
        Action::MakeMirror => mirror::make_mirror(invocation).await,
        Action::CheckPerf => check::perf(invocation).await,
        Action::CheckDatascale => check::datascale(invocation).await,
        Action::Top => top::top(invocation).await,
        Action::Ls => ls::ls(invocation).await,
        Action::Du => insight::du(invocation).await,
        Action::Export => transfer::export(invocation).await,
        Action::Import => transfer::import(invocation).await,
        Action::Slow => insight::slow(invocation).await,
        Action::Events => insight::events(invocation).await,
        Action::History => insight::history(invocation).await,
        Action::Console => insight::console(invocation).await,
        Action::Doctor => doctor::doctor(invocation).await,
        Action::Scrub => scrub::scrub(invocation).await,
        Action::ShadowPromote => shadow::promote(invocation).await,
        Action::ShadowStatus => shadow::status(invocation).await,
        Action::MemberPrune => prune::prune(invocation).await,
        Action::MemberReplace => replace::replace(invocation).await,
        Action::Undo => undo::undo(invocation).await,
        Action::BackupDelete
        | Action::BackupList
        | Action::BackupRestore
        | Action::BackupStatus
        | Action::BackupVerify => backup::run(invocation, action).await,
        Action::Completion
        | Action::DataDropEtcd
        | Action::DataExportLog
        | Action::DataInspect
        | Action::DataSalvage
        | Action::DataToEtcd
        | Action::DefragOffline
        | Action::HashKv
        | Action::Migrate
        | Action::Help
        | Action::Options
        | Action::SnapshotRestore
        | Action::SnapshotStatus
        | Action::Version => Ok(()),
    }
}
