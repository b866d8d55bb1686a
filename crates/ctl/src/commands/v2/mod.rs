//! Commands `v2 import` and `v2 export`, which etcdctl does not have.

mod old_cluster;

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use jiff::Timestamp;
use quorate_client::{Client, Credentials, RetryPolicy};
use quorate_core::quorate_auth::RootKey;
use quorate_disk::RealDisk;
use quorate_etcd_data::{Directories, read_v2_store};
use quorate_proto::etcdserverpb::{
    AuthStatusRequest, AuthStatusResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use quorate_proto::etcdserverpb::{StatusRequest, StatusResponse};
use quorate_v2::{Dump, Import, Layout};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome};
use crate::input::read_text;
use crate::terminal::print;

const FROM_CACERT: Flag<String> =
    Flag::new("from-cacert", "CA bundle for verifying the old cluster");
const FROM_CERT: Flag<String> =
    Flag::new("from-cert", "TLS client certificate for the old cluster");
const FROM_KEY: Flag<String> = Flag::new("from-key", "private key for --from-cert");
const FROM_USER: Flag<String> =
    Flag::new("from-user", "v2 username[:password] for the old cluster");
const HIDDEN: Flag<Vec<String>> = Flag::new("hidden", "paths of hidden nodes to read from a URL");
const PREFIX: Flag<String> =
    Flag::new("prefix", "the members' --v2-prefix").default(quorate_v2::PREFIX_DEFAULT);

pub(crate) const COMMAND: Command = Command::parent(
    "v2 <subcommand>",
    "Imports and exports v2 API data",
    &[EXPORT, IMPORT],
)
.under(Heading::Maintenance);

const EXPORT: Command = Command::new(
    "export",
    "Prints all nodes, users and roles as JSON",
    |call| block_on(export(call)),
)
.flags(&[&PREFIX]);

const IMPORT: Command = Command::new(
    "import <URL, data directory or file>",
    "Imports an old cluster or an export (- for standard input) into an empty v2 store",
    |call| block_on(import(call)),
)
.flags(&[
    &FROM_CACERT,
    &FROM_CERT,
    &FROM_KEY,
    &FROM_USER,
    &HIDDEN,
    &PREFIX,
]);

/// Number of keys that an export reads at once.
const PAGE_KEYS: i64 = 500;

/// Runs `v2 import`: reads a v2 tree from a URL, a data directory or an exported file (`-` for standard input), and writes it
/// to the cluster. Fails if the cluster already has v2 keys, users or roles.
async fn import(invocation: Invocation) -> Outcome {
    let [source] = &invocation.args[..] else {
        return Err(Failure::bad_args(
            "v2 import needs one argument: a URL, a data directory or a file",
        ));
    };
    let path = Path::new(OsStr::from_bytes(source));
    let dump = if source.starts_with(b"http://") || source.starts_with(b"https://") {
        old_cluster::read(&String::from_utf8_lossy(source), &invocation.flags).await
    } else if source != b"-" && path.is_dir() {
        let stored = read_v2_store(&RealDisk, &Directories::new(path, None));
        stored
            .map_err(|error| error.to_string())
            .and_then(|stored| stored.to_dump())
    } else {
        let json = match &source[..] {
            b"-" => read_text(io::stdin()),
            _ => File::open(path).and_then(read_text),
        };
        let json = json.map_err(|error| format!("cannot read {}: {error}", path.display()));
        json.and_then(|json| Dump::from_json(&json).map_err(|error| error.to_string()))
    };
    let dump = dump.map_err(Failure::error)?;
    let layout = Layout::new(&invocation.flags.get(&PREFIX));
    let import = Import::new(&layout, &dump, now_ns().unsigned_abs()).map_err(to_failure)?;
    let root_token = root_token(&dump)?;
    let mut ctx = invocation.connect().await?;
    // With v3 authentication, the token would be invalid. A user's own login may be needed to replace another `root`.
    let mut root_token = match is_v3_auth_disabled(&ctx).await {
        true => root_token,
        false => None,
    };
    if root_token.is_some() {
        check_protection(&ctx).await?;
    }
    if ctx.settings.credentials.is_none() {
        use_token(&mut ctx, root_token.take()).await?;
    }
    // The transaction `begin` succeeds only on an empty v2 store. If it fails, `restart` takes over from an unfinished
    // import.
    if !commit(&ctx, &import.begin).await? && !commit(&ctx, &import.restart).await? {
        return Err(Failure::error(
            "the cluster already has v2 keys, users or roles; an import requires an empty v2 store",
        ));
    }
    use_token(&mut ctx, root_token).await?;
    // Each step is a transaction that succeeds only while no other import has taken over.
    for step in import.steps {
        let is_current = commit(&ctx, &step).await.map_err(|failure| {
            let cause = failure.message.unwrap_or_default();
            Failure::error(format!(
                "{cause}; the v2 API serves no keys until you rerun the import"
            ))
        })?;
        if !is_current {
            return Err(Failure::error("another import has started"));
        }
    }
    let nodes = dump.nodes.len();
    let users = dump.users.len();
    let roles = dump.roles.len();
    print(
        format!(
            "Imported {nodes} nodes, {users} users and {roles} roles at index {}\n",
            dump.index
        )
        .as_bytes(),
    );
    Ok(())
}

/// Returns the token of the user `root` if a tree has authentication on.
fn root_token(dump: &Dump) -> Outcome<Option<String>> {
    if !dump.is_auth_enabled {
        return Ok(None);
    }
    let root = dump.users.iter().find(|user| user.name == "root");
    let key = root.and_then(|root| RootKey::of_hash(root.password.as_bytes()));
    let key = key.ok_or_else(|| {
        Failure::error("the tree has authentication enabled, but no user root with a password hash")
    })?;
    Ok(Some(key.v2_token()))
}

/// Returns true if the cluster says that v3 authentication is off. Before 3.7, only root may ask while it is on.
async fn is_v3_auth_disabled(ctx: &Connected) -> bool {
    let request = AuthStatusRequest {};
    let call = ctx.read("Auth/AuthStatus", request, ctx.deadline());
    matches!(call.await, Ok(AuthStatusResponse { enabled: false, .. }))
}

/// Fails unless v2 authentication keeps v3 clients of the member from the keys with `--prefix`.
async fn check_protection(ctx: &Connected) -> Outcome {
    let call = ctx.read(
        "Maintenance/Status",
        StatusRequest::WITH_WARNINGS,
        ctx.deadline(),
    );
    let StatusResponse { v2_prefix, .. } = call.await?;
    let remedy = match v2_prefix.as_str() {
        own if own == ctx.flags.get(&PREFIX) => return Ok(()),
        "" => "upgrade the member to Quorate 0.1.7, or enable v3 authentication".to_owned(),
        own => format!("set --prefix to the member's --v2-prefix, {own:?}"),
    };
    Err(Failure::error(format!(
        "the tree has authentication enabled, but every v3 client could read it; {remedy}"
    )))
}

/// Replaces the credentials by a token, if there is one.
async fn use_token(ctx: &mut Connected, token: Option<String>) -> Outcome {
    if let Some(token) = token {
        ctx.settings.credentials = Some(Credentials::Token(token));
        let client = Client::new(ctx.settings.clone()).await;
        ctx.client = client?;
    }
    Ok(())
}

/// Sends a transaction. Returns true if its comparisons succeeded.
async fn commit(ctx: &Connected, txn: &TxnRequest) -> Outcome<bool> {
    let call = ctx
        .client
        .call("KV/Txn", txn, ctx.deadline(), RetryPolicy::NonRepeatable);
    let response: TxnResponse = call.await?;
    Ok(response.succeeded)
}

/// Runs `v2 export`: prints the cluster's v2 nodes, users and roles at one revision as JSON.
async fn export(invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args("v2 export accepts no arguments"));
    }
    let layout = Layout::new(&invocation.flags.get(&PREFIX));
    let ctx = invocation.connect().await?;
    let mut records = Vec::new();
    let mut revision = 0;
    for (mut key, range_end) in layout.ranges() {
        loop {
            let request = RangeRequest {
                key,
                range_end: range_end.clone(),
                limit: PAGE_KEYS,
                revision,
                ..RangeRequest::default()
            };
            let page: RangeResponse = ctx.read("KV/Range", request, ctx.deadline()).await?;
            // All later pages are read at the revision of the first one.
            if revision == 0 {
                revision = page.header.map_or(0, |header| header.revision);
            }
            records.extend(page.kvs);
            match records.last() {
                Some(last) if page.more => key = [&last.key[..], b"\0"].concat().into(),
                _ => break,
            }
        }
    }
    let dump = Dump::from_records(&layout, revision, &records).map_err(to_failure)?;
    print(&dump.to_json(now_ns()));
    Ok(())
}

fn to_failure(error: quorate_v2::Error) -> Failure {
    Failure::error(error.to_string())
}

fn now_ns() -> i64 {
    Timestamp::now().as_nanosecond().try_into().unwrap_or(0)
}
