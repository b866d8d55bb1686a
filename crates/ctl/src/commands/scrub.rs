//! The command `scrub`: makes members read all their files, one member after the other.

use std::time::Duration;

use quorate_client::{CallError, Client, RetryPolicy};
use quorate_core::humanized;
use quorate_proto::etcdserverpb::{ScrubStatus, StatusRequest, StatusResponse};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome, exit_status};
use crate::shared::endpoints::{client_for_endpoint, endpoints};
use crate::terminal::{escape_line, print, print_error, show_progress};

const ALL_MEMBERS: Flag<bool> =
    Flag::new("cluster", "scrub all members, not only the given endpoints");

pub(crate) const COMMAND: Command = Command::new(
    "scrub [options]",
    "Checks members' files for corruption",
    |call| block_on(scrub(call)),
)
.under(Heading::Maintenance)
.flags(&[&ALL_MEMBERS])
.unabbreviated();

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs `scrub`. Fails at the end if any member found damage or could not be scrubbed.
async fn scrub(invocation: Invocation) -> Outcome {
    let ctx = invocation.connect().await?;
    let mut has_failed = false;
    for endpoint in endpoints(&ctx).await? {
        let name = escape_line(&endpoint);
        let result = scrub_member(&ctx, &endpoint).await;
        show_progress("");
        match result {
            Ok(None) => print(
                format!("{name}: skipped, because it runs etcd or an older Quorate release\n")
                    .as_bytes(),
            ),
            Ok(Some(status)) if status.findings.is_empty() && status.errors.is_empty() => {
                let read = humanized(status.read_bytes);
                print(format!("{name}: read {read} and found no damage\n").as_bytes());
            }
            Ok(Some(status)) => {
                has_failed = true;
                for finding in &status.findings {
                    print(format!("{name}: {}\n", escape_line(finding)).as_bytes());
                }
                for error in &status.errors {
                    print_error(&format!("Failed to scrub {name} ({})", escape_line(error)));
                }
            }
            Err(error) => {
                has_failed = true;
                print_error(&format!("Failed to scrub {name} ({error})"));
            }
        }
    }
    if has_failed {
        return Err(Failure::silent(exit_status::ERROR));
    }
    Ok(())
}

/// Starts a scrub on the member at `endpoint`, unless one is running, and polls until it ends. Returns its final
/// status, or `None` if the member cannot scrub.
async fn scrub_member(ctx: &Connected, endpoint: &str) -> Result<Option<ScrubStatus>, String> {
    let failed = |error: CallError| error.to_string();
    let client = client_for_endpoint(&ctx.settings, endpoint)
        .await
        .map_err(failed)?;
    let Some(first) = ask(ctx, &client, true).await.map_err(failed)? else {
        return Ok(None);
    };
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let status = ask(ctx, &client, false)
            .await
            .map_err(failed)?
            .unwrap_or_default();
        if !status.is_busy {
            // An idle scrubber without a new end time has not finished the round.
            if status.ended_ms == first.ended_ms {
                return Err("the member restarted during the scrub".to_owned());
            }
            return Ok(Some(status));
        }
        let read = humanized(status.read_bytes);
        let total = humanized(status.total_bytes);
        show_progress(&format!(
            "{}: {read} of at most {total}",
            escape_line(endpoint)
        ));
    }
}

/// Returns the state of a member's scrubber, or `None` if it has none. If `begins`, also asks it to start a scrub.
///
/// Both travel in extra fields of the `Status` call, which etcd ignores.
async fn ask(
    ctx: &Connected,
    client: &Client,
    begins: bool,
) -> Result<Option<ScrubStatus>, CallError> {
    let request = StatusRequest {
        scrub: Some(begins),
        wants_warnings: false,
    };
    let call = client.call(
        "Maintenance/Status",
        &request,
        ctx.deadline(),
        RetryPolicy::Repeatable,
    );
    call.await.map(|response: StatusResponse| response.scrub)
}
