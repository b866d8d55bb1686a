//! Commands `role add`, `delete`, `get`, `list`, `grant-permission` and `revoke-permission`.

use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleRevokePermissionRequest,
    AuthRoleRevokePermissionResponse,
};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flags;
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::range::{OPEN_END, prefix_end};
use crate::shared::flags::{FROM_KEY, PREFIX};
use crate::terminal::print;

pub(crate) const COMMAND: Command = Command::parent(
    "role <subcommand>",
    "Manages roles",
    &[ADD, DELETE, GET, GRANT_PERMISSION, LIST, REVOKE_PERMISSION],
)
.under(Heading::Authentication);

const ADD: Command =
    Command::new("add <role name>", "Adds a role", |call| block_on(add(call))).names(1);

const DELETE: Command = Command::new("delete <role name>", "Deletes a role", |call| {
    block_on(delete(call))
})
.names(1);

const GET: Command = Command::new("get <role name>", "Shows a role", |call| {
    block_on(get(call))
})
.names(1);

const GRANT_PERMISSION: Command = Command::new(
    "grant-permission [options] <role name> <permission type> <key> [endkey]",
    "Grants a key permission to a role",
    |call| block_on(grant_permission(call)),
)
.flags(&[&FROM_KEY, &PREFIX])
.names(1);

const LIST: Command = Command::new("list", "Lists all roles", |call| block_on(list(call)));

const REVOKE_PERMISSION: Command = Command::new(
    "revoke-permission <role name> <key> [endkey]",
    "Revokes a role's permission",
    |call| block_on(revoke_permission(call)),
)
.flags(&[&FROM_KEY, &PREFIX])
.names(1);

/// Fails unless there is exactly one argument. `what` names the subcommand in the error text.
fn check_one_name(invocation: &Invocation, what: &str) -> Outcome {
    if invocation.args.len() == 1 {
        return Ok(());
    }
    Err(Failure::bad_args(format!(
        "role {what} command requires role name as its argument"
    )))
}

async fn add(invocation: Invocation) -> Outcome {
    check_one_name(&invocation, "add")?;
    let ctx = invocation.connect().await?;
    let request = AuthRoleAddRequest { name: ctx.text(0) };
    let answer: AuthRoleAddResponse = ctx.write("Auth/RoleAdd", request, None).await?;
    let line = format!("Role {} created", ctx.text(0));
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

async fn delete(invocation: Invocation) -> Outcome {
    check_one_name(&invocation, "delete")?;
    let ctx = invocation.connect().await?;
    let request = AuthRoleDeleteRequest { role: ctx.text(0) };
    let answer: AuthRoleDeleteResponse = ctx.write("Auth/RoleDelete", request, None).await?;
    let line = format!("Role {} deleted", ctx.text(0));
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

async fn get(invocation: Invocation) -> Outcome {
    check_one_name(&invocation, "get")?;
    let ctx = invocation.connect().await?;
    let request = AuthRoleGetRequest { role: ctx.text(0) };
    let answer: AuthRoleGetResponse = ctx.read("Auth/RoleGet", request, None).await?;
    print(&ctx.printer.role_get(&ctx.args[0], &answer)?);
    Ok(())
}

async fn list(invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args("role list command requires no arguments"));
    }
    let ctx = invocation.connect().await?;
    let answer = ctx
        .read("Auth/RoleList", AuthRoleListRequest {}, None)
        .await?;
    print(&ctx.printer.role_list(&answer)?);
    Ok(())
}

/// Runs `role grant-permission ROLE TYPE KEY [END]`.
async fn grant_permission(invocation: Invocation) -> Outcome {
    let [_, kind, keys @ ..] = invocation.args.as_slice() else {
        return Err(too_few_arguments());
    };
    if keys.is_empty() {
        return Err(too_few_arguments());
    }
    let perm_type = match kind.to_ascii_uppercase().as_slice() {
        b"READ" => Type::Read,
        b"WRITE" => Type::Write,
        b"READWRITE" => Type::Readwrite,
        _ => {
            let kind = String::from_utf8_lossy(kind);
            return Err(Failure::bad_args(format!(
                "invalid permission type: {kind}"
            )));
        }
    };
    let (key, range_end) = permission_range(&invocation.flags, keys)?;
    let ctx = invocation.connect().await?;
    let permission = Permission {
        perm_type: perm_type.into(),
        key: key.into(),
        range_end: range_end.into(),
    };
    let request = AuthRoleGrantPermissionRequest {
        name: ctx.text(0),
        perm: Some(permission),
    };
    let answer: AuthRoleGrantPermissionResponse =
        ctx.write("Auth/RoleGrantPermission", request, None).await?;
    let line = format!("Role {} updated", ctx.text(0));
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

fn too_few_arguments() -> Failure {
    Failure::bad_args(
        "role grant command requires role name, permission type, and key [endkey] as its argument",
    )
}

/// Runs `role revoke-permission ROLE KEY [END]`.
async fn revoke_permission(invocation: Invocation) -> Outcome {
    if invocation.args.len() < 2 {
        let text =
            "role revoke-permission command requires role name and key [endkey] as its argument";
        return Err(Failure::bad_args(text));
    }
    let (key, range_end) = permission_range(&invocation.flags, &invocation.args[1..])?;
    let ctx = invocation.connect().await?;
    let line = revoked_line(&ctx.args[0], &ctx.args[1], &range_end);
    let request = AuthRoleRevokePermissionRequest {
        role: ctx.text(0),
        key: key.into(),
        range_end: range_end.into(),
    };
    let answer: AuthRoleRevokePermissionResponse = ctx
        .write("Auth/RoleRevokePermission", request, None)
        .await?;
    print(&ctx.printer.line(&answer, answer.header.as_ref(), &line)?);
    Ok(())
}

/// Returns the message that a role's permission was revoked.
fn revoked_line(role: &[u8], key: &[u8], end: &[u8]) -> Vec<u8> {
    let parts: &[&[u8]] = match end {
        b"" => &[b"Permission of key ", key],
        OPEN_END => &[b"Permission of range [", key, b", <open ended>"],
        _ => &[b"Permission of range [", key, b", ", end, b")"],
    };
    [&parts.concat()[..], b" is revoked from role ", role].concat()
}

/// Returns the key and range end of a permission, from `args` (key and optional end), `--prefix` and `--from-key`. An
/// empty key is replaced by the zero byte, and its end argument is ignored.
fn permission_range(flags: &Flags, args: &[Vec<u8>]) -> Outcome<(Vec<u8>, Vec<u8>)> {
    let prefix = flags.get(&PREFIX);
    let from_key = flags.get(&FROM_KEY);
    let key = &args[0];
    let given_end = if key.is_empty() { None } else { args.get(1) };
    if let Some(end) = given_end {
        if prefix {
            return Err(Failure::bad_args(
                "unexpected endkey argument with --prefix flag",
            ));
        }
        if from_key {
            return Err(Failure::bad_args(
                "unexpected endkey argument with --from-key flag",
            ));
        }
        return Ok((key.clone(), end.clone()));
    }
    if prefix && from_key {
        return Err(Failure::bad_args(
            "--from-key and --prefix flags are mutually exclusive",
        ));
    }
    let end = if from_key || (prefix && key.is_empty()) {
        OPEN_END.to_vec()
    } else if prefix {
        prefix_end(key)
    } else {
        Vec::new()
    };
    let key = if key.is_empty() { OPEN_END } else { key };
    Ok((key.to_vec(), end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoke_permission_output_contains_key_or_range() {
        assert_eq!(
            revoked_line(b"r", b"k", b""),
            b"Permission of key k is revoked from role r"
        );
        assert_eq!(
            revoked_line(b"r", b"a", b"c"),
            b"Permission of range [a, c) is revoked from role r"
        );
        assert_eq!(
            revoked_line(b"r", b"a", b"\0"),
            b"Permission of range [a, <open ended> is revoked from role r"
        );
    }
}
