//! Commands `user add`, `delete`, `get`, `list`, `passwd`, `grant-role` and `revoke-role`.

use quorate_proto::authpb::UserAddOptions;
use quorate_proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleGetResponse, AuthUserAddRequest, AuthUserAddResponse,
    AuthUserChangePasswordRequest, AuthUserChangePasswordResponse, AuthUserDeleteRequest,
    AuthUserDeleteResponse, AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse,
};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Invocation, check_is_text};
use crate::failure::{Failure, Outcome};
use crate::terminal::{ask_secret, escape_name_text, print, read_password_word};

const DETAIL: Flag<bool> = Flag::new("detail", "show the permissions of the user's roles");
const INTERACTIVE: Flag<bool> = Flag::new(
    "interactive",
    "prompt for the password; if false, read it from standard input",
)
.default("true");
const NEW_USER_PASSWORD: Flag<String> = Flag::new("new-user-password", "the password");
const NO_PASSWORD: Flag<bool> = Flag::new(
    "no-password",
    "add a user that cannot log in with a password",
);

pub(crate) const COMMAND: Command = Command::parent(
    "user <subcommand>",
    "Manages users",
    &[ADD, DELETE, GET, GRANT_ROLE, LIST, PASSWD, REVOKE_ROLE],
)
.under(Heading::Authentication);

const ADD: Command = Command::new(
    "add <user name or user:password> [options]",
    "Adds a user",
    |call| block_on(add(call)),
)
.flags(&[&INTERACTIVE, &NEW_USER_PASSWORD, &NO_PASSWORD])
.names(usize::MAX);

const DELETE: Command = Command::new("delete <user name>", "Deletes a user", |call| {
    block_on(delete(call))
})
.names(usize::MAX);

const GET: Command = Command::new("get <user name> [options]", "Shows a user", |call| {
    block_on(get(call))
})
.flags(&[&DETAIL])
.names(usize::MAX);

const GRANT_ROLE: Command = Command::new(
    "grant-role <user name> <role name>",
    "Grants a role to a user",
    |call| block_on(grant_role(call)),
)
.names(usize::MAX);

const LIST: Command = Command::new("list", "Lists all users", |call| block_on(list(call)));

const PASSWD: Command = Command::new(
    "passwd <user name> [options]",
    "Changes a user's password",
    |call| block_on(passwd(call)),
)
.flags(&[&INTERACTIVE])
.names(usize::MAX);

const REVOKE_ROLE: Command = Command::new(
    "revoke-role <user name> <role name>",
    "Revokes a user's role",
    |call| block_on(revoke_role(call)),
)
.names(usize::MAX);

fn check_arg_count(invocation: &Invocation, count: usize, complaint: &str) -> Outcome {
    if invocation.args.len() == count {
        return Ok(());
    }
    Err(Failure::bad_args(complaint))
}

/// Runs `user add`. Unless `--no-password` is set, the password comes from `--new-user-password`, from the argument
/// `name:password`, or from a prompt.
async fn add(invocation: Invocation) -> Outcome {
    check_arg_count(
        &invocation,
        1,
        "user add command requires user name as its argument",
    )?;
    let argument = String::from_utf8_lossy(&invocation.args[0]).into_owned();
    let no_password = invocation.flags.get(&NO_PASSWORD);
    check_is_text(&invocation.flags.bytes(&NEW_USER_PASSWORD))?;
    let given = invocation.flags.get(&NEW_USER_PASSWORD);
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
    let answer: AuthUserAddResponse = ctx.write("Auth/UserAdd", request, None).await?;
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
    if !invocation.flags.get(&INTERACTIVE) {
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

async fn delete(invocation: Invocation) -> Outcome {
    check_arg_count(
        &invocation,
        1,
        "user delete command requires user name as its argument",
    )?;
    let ctx = invocation.connect().await?;
    let request = AuthUserDeleteRequest { name: ctx.text(0) };
    let answer: AuthUserDeleteResponse = ctx.write("Auth/UserDelete", request, None).await?;
    let line = format!("User {} deleted", ctx.text(0));
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

/// Runs `user get`: prints the user's roles, or with `--detail` the permissions of each role.
async fn get(invocation: Invocation) -> Outcome {
    check_arg_count(
        &invocation,
        1,
        "user get command requires user name as its argument",
    )?;
    let ctx = invocation.connect().await?;
    let request = AuthUserGetRequest { name: ctx.text(0) };
    let answer: AuthUserGetResponse = ctx.read("Auth/UserGet", request, None).await?;
    if !ctx.flags.get(&DETAIL) {
        print(&ctx.printer.user_get(&ctx.args[0], &answer)?);
        return Ok(());
    }
    print(format!("User: {}\n", escape_name_text(&ctx.text(0))).as_bytes());
    for role in answer.roles {
        print(b"\n");
        let request = AuthRoleGetRequest { role: role.clone() };
        let answer: AuthRoleGetResponse = ctx.read("Auth/RoleGet", request, None).await?;
        print(&ctx.printer.role_get(role.as_bytes(), &answer)?);
    }
    Ok(())
}

async fn list(invocation: Invocation) -> Outcome {
    check_arg_count(&invocation, 0, "user list command requires no arguments")?;
    let ctx = invocation.connect().await?;
    let answer = ctx
        .read("Auth/UserList", AuthUserListRequest {}, None)
        .await?;
    print(&ctx.printer.user_list(&answer)?);
    Ok(())
}

async fn passwd(invocation: Invocation) -> Outcome {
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
    let answer: AuthUserChangePasswordResponse =
        ctx.write("Auth/UserChangePassword", request, None).await?;
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), b"Password updated")?,
    );
    Ok(())
}

async fn grant_role(invocation: Invocation) -> Outcome {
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
    let answer: AuthUserGrantRoleResponse = ctx.write("Auth/UserGrantRole", request, None).await?;
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}

async fn revoke_role(invocation: Invocation) -> Outcome {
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
    let answer: AuthUserRevokeRoleResponse =
        ctx.write("Auth/UserRevokeRole", request, None).await?;
    print(
        &ctx.printer
            .line(&answer, answer.header.as_ref(), line.as_bytes())?,
    );
    Ok(())
}
