//! Commands `user add`, `delete`, `get`, `list`, `passwd`, `grant-role` and `revoke-role`.

use quorate_client::RetryPolicy;
use quorate_proto::authpb::UserAddOptions;
use quorate_proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleGetResponse, AuthUserAddRequest, AuthUserAddResponse,
    AuthUserChangePasswordRequest, AuthUserChangePasswordResponse, AuthUserDeleteRequest,
    AuthUserDeleteResponse, AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse,
};

use super::Invocation;
use crate::failure::{Failure, Outcome};
use crate::terminal::{ask_secret, escape_name_text, print, read_password_word};

fn check_arg_count(invocation: &Invocation, count: usize, complaint: &str) -> Outcome {
    if invocation.args.len() == count {
        return Ok(());
    }
    Err(Failure::bad_args(complaint))
}

/// Runs `user add`. Unless `--no-password` is set, the password comes from `--new-user-password`, from the argument
/// `name:password`, or from a prompt.
pub(super) async fn add(invocation: Invocation) -> Outcome {
    check_arg_count(
        &invocation,
        1,
        "user add command requires user name as its argument",
    )?;
    let argument = String::from_utf8_lossy(&invocation.args[0]).into_owned();
    let no_password = invocation.flags.bool("no-password");
    let given = invocation.flags.string("new-user-password");
    let (name, password) = match argument.split_once(':') {
        _ if no_password => (argument, String::new()),
        _ if !given.is_empty() => (argument, given),
        Some(("", _)) => return Err(Failure::bad_args("empty user name is not allowed")),
        Some((name, password)) => (name.to_owned(), password.to_owned()),
        None => {
            let password = new_password(&invocation, &argument)?;
            (argument, password)
        }
    };
    let ctx = invocation.connect().await?;
    let request = AuthUserAddRequest {
        name: name.clone(),
        password,
        options: Some(UserAddOptions { no_password }),
        hashed_password: String::new(),
    };
    let answer: AuthUserAddResponse = ctx
        .call("Auth/UserAdd", request, None, RetryPolicy::NonRepeatable)
        .await?;
    let line = format!("User {name} created");
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

/// Prompts twice for the new password of user `name`, and fails if it is empty or the two differ. With
/// `--interactive=false`, reads one word from standard input instead.
fn new_password(invocation: &Invocation, name: &str) -> Outcome<String> {
    if !invocation.flags.bool("interactive") {
        return read_password_word();
    }
    let ask = |prompt: String| {
        let secret = ask_secret(&prompt);
        secret.map_err(|f| {
            Failure::bad_args(format!(
                "failed to ask password: {}",
                f.message.unwrap_or_default()
            ))
        })
    };
    let name = escape_name_text(name);
    let first = ask(format!("Password of {name}: "))?;
    if first.is_empty() {
        return Err(Failure::bad_args("empty password"));
    }
    if ask(format!("Type password of {name} again for confirmation: "))? != first {
        return Err(Failure::bad_args("given passwords are different"));
    }
    Ok(first)
}

pub(super) async fn delete(invocation: Invocation) -> Outcome {
    check_arg_count(
        &invocation,
        1,
        "user delete command requires user name as its argument",
    )?;
    let ctx = invocation.connect().await?;
    let request = AuthUserDeleteRequest { name: ctx.text(0) };
    let answer: AuthUserDeleteResponse = ctx
        .call("Auth/UserDelete", request, None, RetryPolicy::NonRepeatable)
        .await?;
    let line = format!("User {} deleted", ctx.text(0));
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

/// Runs `user get`: prints the user's roles, or with `--detail` the permissions of each role.
pub(super) async fn get(invocation: Invocation) -> Outcome {
    check_arg_count(
        &invocation,
        1,
        "user get command requires user name as its argument",
    )?;
    let ctx = invocation.connect().await?;
    let request = AuthUserGetRequest { name: ctx.text(0) };
    let answer: AuthUserGetResponse = ctx
        .call("Auth/UserGet", request, None, RetryPolicy::Repeatable)
        .await?;
    if !ctx.flags.bool("detail") {
        print(&ctx.printer.user_get(&ctx.args[0], &answer)?);
        return Ok(());
    }
    print(format!("User: {}\n", escape_name_text(&ctx.text(0))).as_bytes());
    for role in answer.roles {
        print(b"\n");
        let request = AuthRoleGetRequest { role: role.clone() };
        let answer: AuthRoleGetResponse = ctx
            .call("Auth/RoleGet", request, None, RetryPolicy::Repeatable)
            .await?;
        print(&ctx.printer.role_get(role.as_bytes(), &answer)?);
    }
    Ok(())
}

pub(super) async fn list(invocation: Invocation) -> Outcome {
    check_arg_count(&invocation, 0, "user list command requires no arguments")?;
    let ctx = invocation.connect().await?;
    let answer = ctx
        .call(
            "Auth/UserList",
            AuthUserListRequest {},
            None,
            RetryPolicy::Repeatable,
        )
        .await?;
    print(&ctx.printer.user_list(&answer)?);
    Ok(())
}

pub(super) async fn passwd(invocation: Invocation) -> Outcome {
    check_arg_count(
        &invocation,
        1,
        "user passwd command requires user name as its argument",
    )?;
    let name = String::from_utf8_lossy(&invocation.args[0]).into_owned();
    let password = new_password(&invocation, &name)?;
    let ctx = invocation.connect().await?;
    let request = AuthUserChangePasswordRequest {
        name,
        password,
        hashed_password: String::new(),
    };
    let answer: AuthUserChangePasswordResponse = ctx
        .call(
            "Auth/UserChangePassword",
            request,
            None,
            RetryPolicy::NonRepeatable,
        )
        .await?;
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), b"Password updated")?,
    );
    Ok(())
}

pub(super) async fn grant_role(invocation: Invocation) -> Outcome {
    check_arg_count(
        &invocation,
        2,
        "user grant command requires user name and role name as its argument",
    )?;
    let ctx = invocation.connect().await?;
    let user = ctx.text(0);
    let role = ctx.text(1);
    let line = format!("Role {role} is granted to user {user}");
    let request = AuthUserGrantRoleRequest { user, role };
    let answer: AuthUserGrantRoleResponse = ctx
        .call(
            "Auth/UserGrantRole",
            request,
            None,
            RetryPolicy::NonRepeatable,
        )
        .await?;
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

pub(super) async fn revoke_role(invocation: Invocation) -> Outcome {
    check_arg_count(
        &invocation,
        2,
        "user revoke-role requires user name and role name as its argument",
    )?;
    let ctx = invocation.connect().await?;
    let name = ctx.text(0);
    let role = ctx.text(1);
    let line = format!("Role {role} is revoked from user {name}");
    let request = AuthUserRevokeRoleRequest { name, role };
    let answer: AuthUserRevokeRoleResponse = ctx
        .call(
            "Auth/UserRevokeRole",
            request,
            None,
            RetryPolicy::NonRepeatable,
        )
        .await?;
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}
