//! Commands `auth enable`, `disable` and `status`.

use quorate_client::CallError;
use quorate_proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthStatusRequest, AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse,
};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::terminal::print;

pub(crate) const COMMAND: Command = Command::parent(
    "auth <enable or disable>",
    "Manages authentication",
    &[DISABLE, ENABLE, STATUS],
)
.under(Heading::Authentication);

const DISABLE: Command = Command::new("disable", "Disables authentication", |call| {
    block_on(disable(call))
});

const ENABLE: Command = Command::new("enable", "Enables authentication", |call| {
    block_on(enable(call))
});

const STATUS: Command = Command::new("status", "Shows the authentication status", |call| {
    block_on(status(call))
});

const ROOT: &str = "root";
const NO_ROOT_ROLE: &str = "etcdserver: root user does not have root role";

fn check_no_arguments(invocation: &Invocation, command: &str) -> Outcome {
    if invocation.args.is_empty() {
        return Ok(());
    }
    Err(Failure::bad_args(format!(
        "auth {command} command does not accept any arguments"
    )))
}

/// Enables authentication. If the user root only lacks the root role, creates that role and grants it first.
async fn enable(invocation: Invocation) -> Outcome {
    check_no_arguments(&invocation, "enable")?;
    let ctx = invocation.connect().await?;
    let deadline = ctx.deadline();
    loop {
        let answer: Result<AuthEnableResponse, CallError> = ctx
            .write("Auth/AuthEnable", AuthEnableRequest {}, deadline)
            .await;
        match answer {
            Ok(_) => break,
            Err(error) if error.is(NO_ROOT_ROLE) => {
                let role = AuthRoleAddRequest {
                    name: ROOT.to_owned(),
                };
                let _: AuthRoleAddResponse = ctx.write("Auth/RoleAdd", role, deadline).await?;
                let grant = AuthUserGrantRoleRequest {
                    user: ROOT.to_owned(),
                    role: ROOT.to_owned(),
                };
                let _: AuthUserGrantRoleResponse =
                    ctx.write("Auth/UserGrantRole", grant, deadline).await?;
            }
            Err(error) => return Err(Failure::from(error)),
        }
    }
    print(b"Authentication Enabled\n");
    Ok(())
}

async fn disable(invocation: Invocation) -> Outcome {
    check_no_arguments(&invocation, "disable")?;
    let ctx = invocation.connect().await?;
    let _: AuthDisableResponse = ctx
        .write("Auth/AuthDisable", AuthDisableRequest {}, ctx.deadline())
        .await?;
    print(b"Authentication Disabled\n");
    Ok(())
}

async fn status(invocation: Invocation) -> Outcome {
    check_no_arguments(&invocation, "status")?;
    let ctx = invocation.connect().await?;
    let answer = ctx
        .read("Auth/AuthStatus", AuthStatusRequest {}, ctx.deadline())
        .await?;
    print(&ctx.printer.auth_status(&answer)?);
    Ok(())
}
