//! The service `Auth`.
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_auth::{Access, Identity, TOKEN_LETTERS, password, token_fingerprint};
use quorate_core::{ApplyResult, AuthResponse, Request};
use quorate_frontend::{Call, Code, Message, Method, Status, UnaryResponse};
use quorate_proto::etcdserverpb as pb;

use super::context::{Context, decode, decode_ref};
use super::kv::panic_on_unexpected_result;
use super::v2_root;

/// Maximum length of the name of a user or role, in bytes.
///
/// Source: bbolt v1.5.0 bucket.go `MaxKeySize`.
const NAME_BYTES_MAX: usize = 32_768;

/// Returns random bytes that are safe for secrets.
pub(super) fn random_bytes<const N: usize>() -> Result<[u8; N], Status> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| {
        Status::new(
            Code::Unknown,
            format!("cannot generate random bytes: {error}"),
        )
    })?;
    Ok(bytes)
}

/// Returns a random number for each letter of a simple token.
fn random_letters() -> Result<[u32; TOKEN_LETTERS], Status> {
    let bytes: [u8; 4 * TOKEN_LETTERS] = random_bytes()?;
    let mut letters = [0; TOKEN_LETTERS];
    for (letter, word) in letters.iter_mut().zip(bytes.as_chunks().0) {
        *letter = u32::from_le_bytes(*word);
    }
    Ok(letters)
}

/// Logs a user in.
///
/// The password is checked on the blocking pool of this member, and not while the log is applied. Only the token's
/// random part is replicated. If the auth store changes between the check and the creation of the token, everything is
/// repeated. A JWT token is signed afterwards.
///
/// Source: etcd v3.7.1 server/etcdserver/v3_server.go `Authenticate`.
pub(super) fn authenticate(
    context: &Rc<Context>,
    call: Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::AuthenticateRequest = decode(body)?;
    let context = context.clone();
    Ok(UnaryResponse::later(async move {
        let mut time_budget = TimeBudget(Duration::from_millis(context.request_timeout_ms()));
        // Catch up first, so that the password is checked against the latest auth state.
        time_budget.wait_for(context.own_read_index()).await?;
        if let Some(token) = v2_root::log_in(&context, &call, &request).await? {
            let header = Some(context.header_now());
            return Ok(context.encode(&pb::AuthenticateResponse { header, token }));
        }
        let pool = context.pool(&call);
        loop {
            let check = context.auth().password_check(&request.name)?;
            let password = request.password.clone();
            let checked_revision = pool
                .hash_password(move || check.verify(&password))
                .await??;
            let simple_token = context.auth().token_prefix(&random_letters()?);
            let assign = pb::InternalAuthenticateRequest {
                name: request.name.clone(),
                simple_token,
                ..pb::InternalAuthenticateRequest::default()
            };
            let wait = context.raft_client.propose(
                call.origin(),
                Request::Authenticate(assign),
                Identity::NONE,
            );
            let (revision, token) = match time_budget.wait_for(wait).await? {
                ApplyResult::Auth {
                    revision,
                    answer: AuthResponse::Token(token),
                } => (revision, token),
                other => panic_on_unexpected_result(&other),
            };
            if checked_revision == context.auth().revision() {
                let token = if context.auth().signs_tokens() {
                    sign_token(&context, request.name, checked_revision).await?
                } else {
                    token
                };
                let header = Some(context.header(revision));
                return Ok(context.encode(&pb::AuthenticateResponse { header, token }));
            }
        }
    }))
}

/// Creates a JWT token on the blocking pool, since an RSA signature takes milliseconds.
async fn sign_token(context: &Context, user: String, revision: u64) -> Result<String, Status> {
    let auth = context.auth().clone();
    let name = user.clone();
    let now_ms = context.now_ms();
    // This takes no permit: the slower password hash before it already limits the rate of signatures, and a call that
    // timed out in a second wait would have wasted that hash.
    let signing = context
        .resources
        .threads
        .run(move || auth.sign_token(&name, revision, now_ms));
    let token = signing.await.map_err(|_| Status::STOPPED)??;
    tracing::debug!(
        "user-name" = user,
        revision,
        "token-fingerprint" = %token_fingerprint(&token),
        "created/assigned a new JWT token"
    );
    Ok(token)
}

/// Remaining time that a request may wait for the cluster, over all its steps. Local work such as hashing does not
/// count.
struct TimeBudget(Duration);

impl TimeBudget {
    /// Awaits `wait` and subtracts the time that it takes. Fails with a timeout when no time is left.
    async fn wait_for<T>(
        &mut self,
        wait: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let began = Instant::now();
        let answer = tokio::time::timeout(self.0, wait).await;
        self.0 = self.0.saturating_sub(began.elapsed());
        answer.unwrap_or(Err(Status::TIMEOUT))
    }
}

/// Handles a request of the service `Auth` other than `Authenticate`. All of these go through the log.
pub(super) fn handle_replicated_request(
    context: &Rc<Context>,
    call: &Call,
    method: Method,
    body: Bytes,
) -> UnaryResponse {
    let context = context.clone();
    let call = call.clone();
    UnaryResponse::later(async move {
        check_password(method, &body)?;
        v2_root::check_auth_call(&context, &call, method).await?;
        let identity = context.identity(&call).await?;
        let request = decode_request(&context, &call, &identity, method, body).await?;
        let proposal = context
            .raft_client
            .propose(call.origin(), request, identity);
        match proposal.await? {
            ApplyResult::Auth { revision, answer } => {
                Ok(response(&context, method, revision, answer))
            }
            other => panic_on_unexpected_result(&other),
        }
    })
}

/// Decodes a request, checks the length of a new name, and replaces a password by its hash. Adding a user or changing a
/// password fails here already if the caller is not an admin.
async fn decode_request(
    context: &Context,
    call: &Call,
    identity: &Identity,
    method: Method,
    body: Bytes,
) -> Result<Request, Status> {
    Ok(match method {
        Method::AuthEnable => Request::AuthEnable(decode(body)?),
        Method::AuthDisable => Request::AuthDisable(decode(body)?),
        Method::AuthStatus => Request::AuthStatus(decode(body)?),
        Method::AuthUserAdd => {
            require_admin(context, identity)?;
            let mut add: pb::AuthUserAddRequest = decode(body)?;
            check_name(&add.name)?;
            let cost = context.auth().bcrypt_cost();
            let salt = random_bytes()?;
            context
                .pool(call)
                .hash_password(move || {
                    password::prepare_user_add(&mut add, cost, salt)
                        .map(|()| Request::AuthUserAdd(add))
                })
                .await??
        }
        Method::AuthUserChangePassword => {
            require_admin(context, identity)?;
            let mut change: pb::AuthUserChangePasswordRequest = decode(body)?;
            let cost = context.auth().bcrypt_cost();
            let salt = random_bytes()?;
            context
                .pool(call)
                .hash_password(move || {
                    password::prepare_user_change_password(&mut change, cost, salt)
                        .map(|()| Request::AuthUserChangePassword(change))
                })
                .await??
        }
        Method::AuthUserGet => Request::AuthUserGet(decode(body)?),
        Method::AuthUserList => Request::AuthUserList(decode(body)?),
        Method::AuthUserDelete => Request::AuthUserDelete(decode(body)?),
        Method::AuthUserGrantRole => Request::AuthUserGrantRole(decode(body)?),
        Method::AuthUserRevokeRole => Request::AuthUserRevokeRole(decode(body)?),
        Method::AuthRoleAdd => {
            let add: pb::AuthRoleAddRequest = decode(body)?;
            check_name(&add.name)?;
            Request::AuthRoleAdd(add)
        }
        Method::AuthRoleGet => Request::AuthRoleGet(decode(body)?),
        Method::AuthRoleList => Request::AuthRoleList(decode(body)?),
        Method::AuthRoleDelete => Request::AuthRoleDelete(decode(body)?),
        Method::AuthRoleGrantPermission => Request::AuthRoleGrantPermission(decode(body)?),
        Method::AuthRoleRevokePermission => Request::AuthRoleRevokePermission(decode(body)?),
        other => return Err(Status::unknown_method(other.service(), other.name())),
    })
}

/// Rejects a new password that is too long to be hashed. This comes before the permission check, since etcd hashes first.
///
/// Source: etcd v3.7.1 server/etcdserver/v3_server.go `UserAdd`, `UserChangePassword`.
fn check_password(method: Method, body: &Bytes) -> Result<(), Status> {
    let password = match method {
        Method::AuthUserAdd => {
            let add: pb::AuthUserAddRequest = decode_ref(body)?;
            if add.options.is_some_and(|options| options.no_password) {
                return Ok(());
            }
            add.password
        }
        Method::AuthUserChangePassword => {
            decode_ref::<pb::AuthUserChangePasswordRequest>(body)?.password
        }
        _ => return Ok(()),
    };
    if password.len() > password::PASSWORD_BYTES_MAX {
        return Err(Status::PASSWORD_TOO_LONG);
    }
    Ok(())
}

/// Rejects a caller who is not an admin before the slow hashing.
///
/// Differs from etcd: etcd hashes passwords for anyone.
fn require_admin(context: &Context, identity: &Identity) -> Result<(), Status> {
    let accesses = [Access::Admin];
    Ok(context
        .auth()
        .authorize_accesses(identity, &accesses, |_| Vec::new())?)
}

/// Rejects a name that is too long for a key of etcd's database. An etcd member would crash, and backups would be
/// impossible.
fn check_name(name: &str) -> Result<(), Status> {
    if name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let text = format!("etcdserver: name is longer than {NAME_BYTES_MAX} bytes");
    Err(Status::new(Code::InvalidArgument, text))
}

/// Encodes the response to `method`. All responses that report only success have the same format, a header in field 1,
/// so `AuthEnableResponse` stands for all of them.
fn response(context: &Context, method: Method, revision: i64, answer: AuthResponse) -> Message {
    let header = Some(context.header(revision));
    match answer {
        AuthResponse::Done => context.encode(&pb::AuthEnableResponse { header }),
        AuthResponse::Status { enabled, revision } => context.encode(&pb::AuthStatusResponse {
            header,
            enabled,
            auth_revision: revision,
        }),
        AuthResponse::Token(token) => context.encode(&pb::AuthenticateResponse { header, token }),
        AuthResponse::Names(names) => match method {
            Method::AuthUserGet => context.encode(&pb::AuthUserGetResponse {
                header,
                roles: names,
            }),
            Method::AuthUserList => context.encode(&pb::AuthUserListResponse {
                header,
                users: names,
            }),
            _ => context.encode(&pb::AuthRoleListResponse {
                header,
                roles: names,
            }),
        },
        AuthResponse::Permissions(perm) => {
            context.encode(&pb::AuthRoleGetResponse { header, perm })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_token_gets_new_random_letters() {
        assert_ne!(random_letters().unwrap(), random_letters().unwrap());
    }
}
