//! The commands of `member`.

mod prune;
mod replace;

use prost::Message;
use quorate_go_std::strconv::parse_uint;
use quorate_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome};
use crate::go::quote::quote;
use crate::go::url::member_urls;
use crate::print::{Format, MemberChange};
use crate::shared::flags::CONSISTENCY;
use crate::shared::key_range::is_serializable;
use crate::terminal::print;

const AUTO_PROMOTE: Flag<bool> = Flag::new(
    "auto-promote",
    "add a learner that promotes itself once it has caught up",
);
const LEARNER: Flag<bool> = Flag::new("learner", "add it as a learner");
const PEER_URLS: Flag<String> = Flag::new("peer-urls", "comma-separated peer URLs of the member");

pub(crate) const COMMAND: Command = Command::parent(
    "member <subcommand>",
    "Manages cluster membership",
    &[
        ADD,
        LIST,
        PROMOTE,
        prune::COMMAND,
        REMOVE,
        replace::COMMAND,
        UPDATE,
    ],
)
.under(Heading::Maintenance);

const ADD: Command = Command::new("add <memberName> [options]", "Adds a member", |call| {
    block_on(add(call))
})
.flags(&[&AUTO_PROMOTE, &LEARNER, &PEER_URLS]);

const LIST: Command =
    Command::new("list", "Lists all members", |call| block_on(list(call))).flags(&[&CONSISTENCY]);

const PROMOTE: Command = Command::new(
    "promote <memberID>",
    "Promotes a learner to a voter",
    |call| block_on(promote(call)),
);

const REMOVE: Command = Command::new("remove <memberID>", "Removes a member", |call| {
    block_on(remove(call))
});

const UPDATE: Command = Command::new(
    "update <memberID> [options]",
    "Changes a member's peer URLs",
    |call| block_on(update(call)),
)
.flags(&[&PEER_URLS]);

pub(crate) async fn member_list(
    ctx: &Connected,
    linearizable: bool,
) -> Outcome<MemberListResponse> {
    let request = MemberListRequest { linearizable };
    Ok(ctx
        .read("Cluster/MemberList", request, ctx.deadline())
        .await?)
}

async fn list(invocation: Invocation) -> Outcome {
    let linearizable = !is_serializable(&invocation.flags.bytes(&CONSISTENCY))?;
    let ctx = invocation.connect().await?;
    let answer = member_list(&ctx, linearizable).await?;
    print(&ctx.printer.member_list(&answer)?);
    Ok(())
}

/// Parses the only argument as a hexadecimal member ID.
pub(crate) fn member_id(invocation: &Invocation) -> Outcome<u64> {
    let [id] = invocation.args.as_slice() else {
        return Err(Failure::bad_args("member ID is not provided"));
    };
    parse_uint(id, 16)
        .map_err(|e| Failure::bad_args(format!("bad member ID arg ({e}), expecting ID in Hex")))
}

/// Returns the URLs of `--peer-urls` in the given order. Fails if there is none, or one is invalid.
pub(crate) fn peer_urls(invocation: &Invocation) -> Outcome<Vec<String>> {
    let urls = invocation.flags.get(&PEER_URLS);
    if urls.is_empty() {
        return Err(Failure::bad_args("member peer urls not provided"));
    }
    // This only validates the URLs. Its sorted result is not used.
    member_urls(urls.split(',')).map_err(Failure::error)?;
    Ok(urls.split(',').map(str::to_owned).collect())
}

/// Runs `member add`. In the simple format, also prints the settings with which to start the new member.
async fn add(invocation: Invocation) -> Outcome {
    match invocation.args.len() {
        0 => return Err(Failure::bad_args("member name not provided")),
        1 => {}
        _ => {
            let mut text = "too many arguments".to_owned();
            // A peer URL is easily passed as an argument by mistake.
            for arg in invocation.args.iter().map(|a| String::from_utf8_lossy(a)) {
                if arg.to_lowercase().starts_with("http") {
                    text += &format!(", did you mean --peer-urls={arg}");
                }
            }
            return Err(Failure::bad_args(text));
        }
    }
    let request = MemberAddRequest {
        peer_ur_ls: peer_urls(&invocation)?,
        is_learner: invocation.flags.get(&LEARNER) || invocation.flags.get(&AUTO_PROMOTE),
    };
    let ctx = invocation.connect().await?;
    let answer: MemberAddResponse = ctx
        .write("Cluster/MemberAdd", request, ctx.deadline())
        .await?;
    let member = answer.member.clone().unwrap_or_default();
    let role = if member.is_learner {
        " as learner "
    } else {
        " "
    };
    let line = format!(
        "Member {:16x} added{role}to cluster {:16x}\n",
        member.id,
        cluster_id(answer.header.as_ref())
    );
    print_member_change(&ctx, answer.header.as_ref(), &answer, line)?;
    if ctx.printer.format == Format::Simple {
        print(new_member_settings(&ctx, &ctx.text(0), &answer.members, member.id).as_bytes());
        if ctx.flags.get(&AUTO_PROMOTE) {
            print(b"ETCD_AUTO_PROMOTE=\"true\"\n");
        }
    }
    Ok(())
}

/// Returns the environment variables for starting the new member `id` under `name`. `members` includes it, still
/// without a name.
pub(crate) fn new_member_settings(
    ctx: &Connected,
    name: &str,
    members: &[Member],
    id: u64,
) -> String {
    let mut cluster = Vec::new();
    for member in members {
        let name = if member.id == id { name } else { &member.name };
        cluster.extend(member.peer_ur_ls.iter().map(|url| format!("{name}={url}")));
    }
    format!(
        "\nETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\nETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
        quote_for_shell(name.as_bytes()),
        quote_for_shell(cluster.join(",").as_bytes()),
        quote_for_shell(&ctx.flags.bytes(&PEER_URLS))
    )
}

/// Double-quotes a value on one line, so that a shell expands nothing in it. Each `!` goes into single quotes, because
/// an interactive shell applies history expansion within double quotes.
///
/// Differs from etcd, whose output lets a shell run commands that are embedded in the names and URLs of members.
fn quote_for_shell(value: &[u8]) -> String {
    quote(value)
        .replace('$', r"\$")
        .replace('`', r"\`")
        .replace('!', r#""'!'""#)
}

fn cluster_id(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |h| h.cluster_id)
}

/// Prints the response `message` of a membership change. `line` is its text in the simple format.
fn print_member_change<M>(
    ctx: &Connected,
    header: Option<&ResponseHeader>,
    message: &M,
    line: String,
) -> Outcome
where
    M: Message + crate::go::json::Json + crate::print::Members,
{
    let change = MemberChange {
        header,
        message,
        line,
    };
    print(&ctx.printer.member_change(&change)?);
    Ok(())
}

async fn remove(invocation: Invocation) -> Outcome {
    let id = member_id(&invocation)?;
    remove_id(&invocation.connect().await?, id).await
}

pub(crate) async fn remove_id(ctx: &Connected, id: u64) -> Outcome {
    let request = MemberRemoveRequest { id };
    let answer: MemberRemoveResponse = ctx
        .write("Cluster/MemberRemove", request, ctx.deadline())
        .await?;
    let header = answer.header.as_ref();
    let line = format!(
        "Member {id:16x} removed from cluster {:16x}\n",
        cluster_id(header)
    );
    print_member_change(ctx, header, &answer, line)
}

async fn update(invocation: Invocation) -> Outcome {
    let id = member_id(&invocation)?;
    let peer_ur_ls = peer_urls(&invocation)?;
    let ctx = invocation.connect().await?;
    let request = MemberUpdateRequest { id, peer_ur_ls };
    let answer: MemberUpdateResponse = ctx
        .write("Cluster/MemberUpdate", request, ctx.deadline())
        .await?;
    let header = answer.header.as_ref();
    let line = format!(
        "Member {id:16x} updated in cluster {:16x}\n",
        cluster_id(header)
    );
    print_member_change(&ctx, header, &answer, line)
}

async fn promote(invocation: Invocation) -> Outcome {
    let id = member_id(&invocation)?;
    let ctx = invocation.connect().await?;
    let request = MemberPromoteRequest { id };
    let answer: MemberPromoteResponse = ctx
        .write("Cluster/MemberPromote", request, ctx.deadline())
        .await?;
    let header = answer.header.as_ref();
    let line = format!(
        "Member {id:16x} promoted in cluster {:16x}\n",
        cluster_id(header)
    );
    print_member_change(&ctx, header, &answer, line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_reads_quoted_values_unchanged() {
        assert_eq!(quote_for_shell(b"a=http://b:1"), r#""a=http://b:1""#);
        for value in ["m$(echo x)", "`echo x`", r"\$HOME", "a\"; echo 'b", "é!!"] {
            let line = format!("A={}; printf %s \"$A\"", quote_for_shell(value.as_bytes()));
            let output = std::process::Command::new("sh")
                .args(["-c", &line])
                .output();
            assert_eq!(output.unwrap().stdout, value.as_bytes());
        }
    }
}
