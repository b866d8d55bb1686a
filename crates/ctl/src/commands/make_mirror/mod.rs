//! Command `make-mirror`: copies keys to another cluster, and then all their changes.
//!
//! Source: etcd v3.7.1 `etcdctl/ctlv3/command/make_mirror_command.go`, `client/v3/mirror/syncer.go`.
//!
//! Differs from etcd: keys keep their prefix with `--rev` too, and a watch that the server cancels is reported with its reason.
//! Changes are followed during the first copy, so that it needs no old revision.

mod changes;
mod first_copy;

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Client, Security};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, PutResponse, RequestOp, TxnRequest, TxnResponse,
};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};

use self::changes::{Changes, Queue, revision};
use self::first_copy::FirstCopy;
use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation, password_credentials, strip_credentials};
use crate::failure::{Failure, Outcome, exit_status};
use crate::shared::retry;
use crate::terminal::try_print;

const DEST_CACERT: Flag<String> = Flag::new("dest-cacert", "CA bundle for the destination");
const DEST_CERT: Flag<String> = Flag::new(
    "dest-cert",
    "TLS client certificate file for the destination",
);
const DEST_INSECURE_TRANSPORT: Flag<bool> = Flag::new(
    "dest-insecure-transport",
    "connect to the destination without TLS unless a URL or flag requires it",
)
.default("true");
const DEST_KEY: Flag<String> = Flag::new("dest-key", "TLS client key file for the destination");
const DEST_PASSWORD: Flag<String> = Flag::new(
    "dest-password",
    "destination password; if set, --dest-user is only the username",
);
const DEST_PREFIX: Flag<String> = Flag::new(
    "dest-prefix",
    "prefix that replaces --prefix in the destination",
);
const DEST_USER: Flag<String> = Flag::new("dest-user", "username[:password] for the destination");
const MAX_TXN_OPS: Flag<i64> =
    Flag::new("max-txn-ops", "maximum operations per transaction").default("128");
const NO_DEST_PREFIX: Flag<bool> = Flag::new("no-dest-prefix", "remove --prefix from the keys");
const PREFIX: Flag<String> = Flag::new("prefix", "key prefix to mirror");
const REV: Flag<i64> = Flag::new("rev", "mirror only changes, starting at this revision");

pub(crate) const COMMAND: Command = Command::new(
    "make-mirror [options] <destination>",
    "Continuously mirrors keys to another cluster",
    |call| block_on(make_mirror(call)),
)
.under(Heading::Utility)
.flags(&[
    &DEST_CACERT,
    &DEST_CERT,
    &DEST_INSECURE_TRANSPORT,
    &DEST_KEY,
    &DEST_PASSWORD,
    &DEST_PREFIX,
    &DEST_USER,
    &MAX_TXN_OPS,
    &NO_DEST_PREFIX,
    &PREFIX,
    &REV,
]);

/// Time between two lines with the number of copied keys.
const COUNT_INTERVAL: Duration = Duration::from_secs(30);

/// Runs `make-mirror` until it fails, and prints the number of copied keys at intervals.
async fn make_mirror(invocation: Invocation) -> Outcome {
    if invocation.args.len() != 1 {
        return Err(Failure::bad_args(
            "make-mirror takes one destination argument",
        ));
    }
    let prefix = invocation.flags.bytes(&PREFIX);
    let mut dest_prefix = invocation.flags.bytes(&DEST_PREFIX);
    let strips_prefix = invocation.flags.get(&NO_DEST_PREFIX);
    if strips_prefix && !dest_prefix.is_empty() {
        return Err(Failure::bad_args(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
        ));
    }
    if !strips_prefix && dest_prefix.is_empty() {
        dest_prefix = prefix.clone();
    }
    let source = invocation.connect().await?;
    // A limit that is not positive means no limit.
    let txn_ops_max = match usize::try_from(source.flags.get(&MAX_TXN_OPS)) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(ops) => ops,
    };
    let mirror = Mirror {
        destination: destination(&source).await?,
        txn_ops_max,
        source,
        prefix,
        dest_prefix,
        copied: Cell::new(0),
    };
    let print_counts = async {
        loop {
            tokio::time::sleep(COUNT_INTERVAL).await;
            // A closed terminal or a full disk must not end the mirror.
            let _ = try_print(format!("{}\n", mirror.copied.get()).as_bytes());
        }
    };
    let Err(failure) = tokio::select! {
        failed = mirror.run() => failed,
        never = print_counts => never,
    };
    Err(failure)
}

/// Creates the client for the destination cluster, from the argument and the `--dest-*` flags.
async fn destination(ctx: &Connected) -> Outcome<Client> {
    let security = Security {
        cert: ctx.flags.path(&DEST_CERT),
        key: ctx.flags.path(&DEST_KEY),
        cacert: ctx.flags.path(&DEST_CACERT),
        insecure_transport: ctx.flags.get(&DEST_INSECURE_TRANSPORT),
        ..Security::default()
    };
    let mut settings = ctx.settings.clone();
    settings.endpoints = vec![strip_credentials(&ctx.text(0))];
    settings.credentials = password_credentials(
        ctx.flags.get(&DEST_USER),
        ctx.flags.get(&DEST_PASSWORD),
        "Destination Password: ",
    )?;
    settings.tls = security
        .load()
        .map_err(|error| Failure::bad_args(error.to_string()))?;
    Client::new(settings)
        .await
        .map_err(|error| Failure::new(exit_status::BAD_CONNECTION, error.to_string()))
}

struct Mirror {
    source: Connected,
    destination: Client,
    prefix: Vec<u8>,
    dest_prefix: Vec<u8>,
    txn_ops_max: usize,
    /// Number of puts and deletions so far.
    copied: Cell<usize>,
}

impl Mirror {
    /// Copies the existing keys, unless `--rev` is above 1, and then all changes. Only an error ends it.
    async fn run(&self) -> Outcome<Infallible> {
        let source = &self.source;
        let prefix = &self.prefix[..];
        let mut copy = FirstCopy::new(source, prefix);
        // Without `copy.begin()`, the copy is empty, and only changes are written.
        let changes = match source.flags.get(&REV) {
            ..=1 => {
                let (revision, key_count) = copy.begin().await?;
                Changes::after_copy(source, prefix, revision, key_count)
            }
            revision => Changes::from_revision(source, prefix, revision).await,
        };
        let (sender, queue) = changes::queue();
        let newest_copied = Cell::new(0);
        tokio::select! {
            // The reader returns its error through the queue, so that earlier changes are still written.
            never = changes.read(sender, &newest_copied) => match never {},
            failed = self.write(copy, queue, &newest_copied) => failed,
        }
    }

    /// Writes the existing keys from `copy` and the changes from `queue` to the destination, interleaved. Only an error
    /// ends it.
    ///
    /// Keeps `newest_copied` at the highest mod revision that the copy has read. The reader of the changes needs it
    /// after a compaction of the source: a copied key that is newer than its own position proves that it has missed
    /// changes.
    async fn write(
        &self,
        mut copy: FirstCopy<'_>,
        mut queue: Queue,
        newest_copied: &Cell<i64>,
    ) -> Outcome<Infallible> {
        let mut is_copying = true;
        loop {
            // Changes come first, since the source keeps them only until its next compaction. During the copy, only those
            // that are already queued are written. After it, the loop waits for each batch.
            let batch_count = if is_copying { queue.len() } else { 1 };
            for _ in 0..batch_count {
                let mut batch = queue.recv().await.expect("the reader never ends")?;
                // The copy reads each page at a later revision, so it may already contain the result of a change. Such
                // changes are dropped, since they could set a key back to an older value. For a change that is kept,
                // `admit` removes the outdated key from the copy.
                batch.events.retain(|event| copy.admit(event));
                for events in batch.events.chunk_by(|a, b| revision(a) == revision(b)) {
                    self.apply(events).await?;
                }
            }
            match copy.next().await? {
                Some(kv) => {
                    newest_copied.set(copy.newest_revision());
                    let put = retry::call(&self.destination, "KV/Put", &self.put(&kv)).await;
                    let _: PutResponse = put?;
                    self.copied.update(|count| count + 1);
                }
                None => is_copying = false,
            }
        }
    }

    /// Writes the events of one revision to the destination, in transactions of at most `--max-txn-ops` operations.
    async fn apply(&self, events: &[Event]) -> Outcome {
        for events in events.chunks(self.txn_ops_max) {
            let txn = TxnRequest {
                success: events
                    .iter()
                    .filter_map(|event| self.operation(event))
                    .collect(),
                ..TxnRequest::default()
            };
            let response = retry::call(&self.destination, "KV/Txn", &txn).await;
            let _: TxnResponse = response?;
            self.copied.update(|count| count + events.len());
        }
        Ok(())
    }

    /// Returns the put or delete that repeats `event` in the destination, or `None` if the event has no key.
    fn operation(&self, event: &Event) -> Option<RequestOp> {
        let kv = event.kv.as_ref()?;
        let request = match event.r#type() {
            EventType::Put => Request::RequestPut(self.put(kv)),
            EventType::Delete => Request::RequestDeleteRange(DeleteRangeRequest {
                key: self.dest_key(&kv.key),
                ..DeleteRangeRequest::default()
            }),
        };
        Some(RequestOp {
            request: Some(request),
        })
    }

    /// Returns the request that writes `kv` to the destination, without its lease.
    fn put(&self, kv: &KeyValue) -> PutRequest {
        PutRequest {
            key: self.dest_key(&kv.key),
            value: kv.value.clone(),
            ..PutRequest::default()
        }
    }

    fn dest_key(&self, key: &[u8]) -> Bytes {
        let suffix = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        [&self.dest_prefix, suffix].concat().into()
    }
}
