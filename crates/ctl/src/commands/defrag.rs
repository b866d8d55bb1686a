//! The command `defrag`, for running members or for the files of a stopped one.

use std::io;

use quorate_backend::DefragmentOptions;
use quorate_client::{CallError, RetryPolicy};
use quorate_etcd_data::defragment_etcd;
use quorate_proto::etcdserverpb::{DefragmentRequest, DefragmentResponse};
use tokio::time::Instant;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::{Flag, Flags};
use crate::cli::invocation::Invocation;
use crate::commands::data;
use crate::commands::data::{check_owner, disk_for_owner_of};
use crate::failure::{Failure, Outcome, exit_status};
use crate::go::duration;
use crate::log;
use crate::shared::endpoints::{connect, endpoints};
use crate::shared::flags::{DATA_DIR, WHOLE_CLUSTER};
use crate::shared::offline::{
    AnyResult, database_of, etcd_directories, finish_replacements, open_data_dir,
};
use crate::terminal::{print, print_error};

const OFFLINE_DIR: Flag<String> = Flag::new(
    "data-dir",
    "defragment this data directory offline; the member must be stopped",
);

pub(crate) const COMMAND: Command = Command::new(
    "defrag",
    "Defragments the storage of the given endpoints",
    defrag,
)
.under(Heading::Maintenance)
.flags(&[&OFFLINE_DIR])
.persistent(&[&WHOLE_CLUSTER]);

pub(crate) const OF_ETCDUTL: Command = Command::new(
    "defrag",
    "Defragments the storage of a stopped member",
    |call| offline_with_log(&call.flags),
)
.flags(&[&DATA_DIR])
.checks(|call| call.check_required(&DATA_DIR));

/// Defragments the endpoints one after another. Goes on if a defragmentation fails, and then fails at the end.
async fn online(invocation: Invocation) -> Outcome {
    let ctx = invocation.connect().await?;
    let mut failed = false;
    for endpoint in endpoints(&ctx).await? {
        let client = connect(&ctx, &endpoint).await?;
        let begun = Instant::now();
        let answer: Result<DefragmentResponse, CallError> = client
            .call(
                "Maintenance/Defragment",
                &DefragmentRequest {},
                ctx.deadline(),
                RetryPolicy::NonRepeatable,
            )
            .await;
        let took = duration::format(begun.elapsed());
        match answer {
            Ok(_) => print(
                format!("Finished defragmenting etcd member[{endpoint}]. took {took}\n").as_bytes(),
            ),
            Err(error) => {
                failed = true;
                print_error(&format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({error})"
                ));
            }
        }
    }
    if failed {
        return Err(Failure::silent(exit_status::ERROR));
    }
    Ok(())
}

fn defrag(invocation: Invocation) -> Outcome {
    match invocation.flags.path(&OFFLINE_DIR) {
        Some(_) => offline(&invocation.flags),
        None => block_on(online(invocation)),
    }
}

/// Defragments a data directory, and prints the result.
fn offline(flags: &Flags) -> Outcome {
    let (dir, took) = defragment(flags)?;
    print(format!("Finished defragmenting directory[{dir}]. took {took}\n").as_bytes());
    Ok(())
}

/// Defragments a data directory, and logs the result as etcdutl does.
fn offline_with_log(flags: &Flags) -> Outcome {
    let (dir, took) = defragment(flags)?;
    log::write(
        "info",
        "finished defragmenting directory",
        &[("path", &dir), ("took", &took)],
    );
    Ok(())
}

/// Defragments the database in `--data-dir`. Returns the directory and the time taken, as texts.
fn defragment(flags: &Flags) -> Outcome<(String, String)> {
    let dir = flags.get(&OFFLINE_DIR);
    let begun = Instant::now();
    let failed = |error| Failure::error(format!("Failed to defragment etcd data[{dir}] ({error})"));
    finish_replacements(flags).map_err(failed)?;
    let database = database_of(flags);
    // The new file must belong to the database's owner. If this process cannot give files away, it must be that owner.
    let disk = match disk_for_owner_of(&database) {
        Some(disk) => disk,
        None => {
            check_owner(&database)?;
            data::disk()
        }
    };
    let run = || -> AnyResult<()> {
        if let Some(dirs) = etcd_directories(flags) {
            return Ok(defragment_etcd(&*disk, &dirs)?);
        }
        let backend = open_data_dir(&disk, flags)?;
        match backend.defragment(DefragmentOptions::default())?.run() {
            Ok(_) => {}
            // Without free space for a copy, the file is shrunk in place.
            Err(error) if is_out_of_space(&error) => backend.shrink()?,
            Err(error) => return Err(error.into()),
        }
        Ok(())
    };
    run().map_err(failed)?;
    Ok((dir, duration::format(begun.elapsed())))
}

fn is_out_of_space(error: &quorate_backend::Error) -> bool {
    let quorate_backend::Error::Io { source, .. } = error else {
        return false;
    };
    matches!(
        source.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}
