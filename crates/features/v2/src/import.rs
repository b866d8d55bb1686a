//! The transactions of an import.
use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{RequestOp, TxnRequest};

use crate::account::ROOT;
use crate::auth::{put_role, put_user};
use crate::layout::{IMPORT_RUNNING, Part, format_ttl};
use crate::{Dump, Error, Layout, Node, txn};

/// Maximum number of operations in a transaction, below the default of `max-txn-ops`.
const TXN_OPS_MAX: usize = 120;

/// Size from which a transaction takes no more nodes, in bytes.
const TXN_BYTES_MAX: usize = 512 * 1024;

/// The transactions that write a [`Dump`] into an empty tree.
///
/// The v2 API serves no request from the first transaction to the last. An import that was interrupted can be repeated.
#[derive(Debug)]
pub struct Import {
    /// Begins the import. It does not succeed if there are nodes, users or roles.
    pub begin: TxnRequest,
    /// Begins the import in place of `begin`, and removes the data of an earlier one. It succeeds only if that has not finished.
    pub restart: TxnRequest,
    /// Write the data and end the import, in this order. They do not succeed if another import has begun.
    pub steps: Vec<TxnRequest>,
}

impl Import {
    /// Creates the transactions. `token` must differ from that of any other import that runs.
    ///
    /// # Errors
    /// The dump is not a tree, or has indexes above its own.
    pub fn new(layout: &Layout, dump: &Dump, token: u64) -> Result<Self, Error> {
        dump.check()?;
        let running = Bytes::from(format!("{IMPORT_RUNNING} {token}"));
        let set_state = |state: &Bytes| txn::put(layout.import.clone(), state.clone());

        // The keys of nodes, users and roles begin with the digits of their depth, and `:` follows `9`.
        let all_levels = (layout.named("/0"), layout.named("/:"));
        let data_ranges = [
            layout.all_of("/created"),
            layout.all_of("/ttl"),
            layout.all_of("-passwords"),
            all_levels.clone(),
        ];
        // Builds a first transaction: if `condition` holds, it deletes all nodes, users and roles, and marks this import as running.
        // It also writes the protection, so that neither this import nor the history of an earlier one is ever without it.
        let start_if = |condition| {
            let mut success = protection(layout, dump);
            let mut spared = Vec::from_iter(success.iter().filter_map(put_key));
            spared.sort();
            for (mut key, range_end) in data_ranges.clone() {
                // A transaction must not delete a key that it puts.
                for spared in &spared {
                    if (&key..&range_end).contains(&spared) {
                        success.push(txn::delete_range(key, spared.clone()));
                        key = [&spared[..], b"\0"].concat().into();
                    }
                }
                success.push(txn::delete_range(key, range_end));
            }
            success.push(set_state(&running));
            TxnRequest {
                compare: vec![condition],
                success,
                failure: Vec::new(),
            }
        };
        // Holds while any import runs: its state is then `running` and a token, which sorts after `running`. The state
        // of a finished import is a number, which sorts before it.
        let is_any_running = txn::compare(
            layout.import.clone(),
            Bytes::new(),
            CompareResult::Greater,
            TargetUnion::Value(IMPORT_RUNNING.into()),
        );

        // Each step runs only while this import is the running one.
        let step = |mut success: Vec<RequestOp>, new_state: &Bytes| {
            success.push(set_state(new_state));
            TxnRequest {
                compare: vec![txn::has_value(layout.import.clone(), running.clone())],
                success,
                failure: Vec::new(),
            }
        };
        let mut steps: Vec<_> = batches(layout, dump)
            .into_iter()
            .map(|ops| step(ops, &running))
            .collect();
        let finished = Bytes::from(dump.index.to_string());
        steps.push(step(Vec::new(), &finished));

        Ok(Self {
            begin: start_if(txn::empty(all_levels)),
            restart: start_if(is_any_running),
            steps,
        })
    }
}

/// Returns the puts of the user `root`, and of the switch that keeps all other v3 clients from the tree.
fn protection(layout: &Layout, dump: &Dump) -> Vec<RequestOp> {
    let root = dump.users.iter().filter(|user| user.name == ROOT);
    let mut puts = Vec::from_iter(root.flat_map(|user| put_user(layout, user)));
    if dump.is_auth_enabled {
        puts.push(txn::put(layout.auth_enabled.clone(), "true"));
    }
    puts
}

fn put_key(op: &RequestOp) -> Option<Bytes> {
    match &op.request {
        Some(Request::RequestPut(put)) => Some(put.key.clone()),
        _ => None,
    }
}

/// Returns the other puts of a dump, split into batches that each fit a transaction. Those of one node are in the same batch,
/// since its keys must have the same revision.
fn batches(layout: &Layout, dump: &Dump) -> Vec<Vec<RequestOp>> {
    let nodes = dump.nodes.values().map(|node| put_node(layout, node));
    let others = dump.users.iter().filter(|user| user.name != ROOT);
    let users = others.map(|user| put_user(layout, user));
    let roles = dump.roles.iter().map(|role| vec![put_role(layout, role)]);
    let mut batches: Vec<Vec<RequestOp>> = Vec::new();
    let mut batch_bytes = 0;
    for ops in nodes.chain(users).chain(roles) {
        let bytes: usize = ops.iter().map(put_bytes).sum();
        match batches.last_mut() {
            Some(batch)
                if batch.len() + ops.len() < TXN_OPS_MAX
                    && batch_bytes + bytes <= TXN_BYTES_MAX =>
            {
                batch.extend(ops);
                batch_bytes += bytes;
            }
            _ => {
                batches.push(ops);
                batch_bytes = bytes;
            }
        }
    }
    batches
}

/// Returns the operations that store an imported node with its original indexes and its expiration.
fn put_node(layout: &Layout, node: &Node) -> Vec<RequestOp> {
    let indexes = format!("{} {}", node.created_index, node.modified_index);
    let mut ops = vec![
        txn::put(
            layout.node(&node.path, node.is_dir),
            node.value.clone().unwrap_or_default(),
        ),
        txn::put(layout.part(Part::Created, &node.path), indexes),
    ];
    if let Some(expiration_ns) = node.expiration_ns {
        ops.push(txn::put(
            layout.part(Part::Ttl, &node.path),
            // The dump does not have the TTL that was originally granted.
            format_ttl(expiration_ns, 0),
        ));
    }
    ops
}

/// Returns the size of the key and the value of a put; 0 for any other operation.
fn put_bytes(op: &RequestOp) -> usize {
    match &op.request {
        Some(Request::RequestPut(put)) => put.key.len() + put.value.len(),
        _ => 0,
    }
}
