//! Simple workload: puts and reads. It checks that acknowledged writes stay.
use std::collections::BTreeMap;

use quorate_auth::Identity;
use quorate_core::{ApplyResult, Error, Request, Submission, SubmitResult, Token};
use quorate_proto::etcdserverpb as pb;

use super::Workload;
use crate::check::{Mismatch, Violation};
use crate::plan::Plan;
use crate::world::RequestDelivery;
use crate::{Random, WorkloadEvent, World};

/// Number of keys that are written.
const KEYS: u64 = 20;
/// Number of newest revisions that a compaction keeps.
const KEPT_REVISIONS: i64 = 10;

/// Pending request of a client.
#[derive(Clone, Debug)]
enum PendingOp {
    Put {
        key: String,
        value: String,
    },
    /// Read index request. `newest` is the highest acknowledged revision when it began.
    Read {
        newest: i64,
    },
    Other,
}

/// Workload that puts numbered values under a few keys, reads, compacts and grants leases.
pub struct PutWorkload {
    random: Random,
    clients: u64,
    think_ms: u64,
    ops_left: u64,
    last_value: u64,
    is_stopped: bool,
    pending: BTreeMap<Token, PendingOp>,
    /// Acknowledged key-value pairs, by revision.
    acknowledged: BTreeMap<i64, (String, String)>,
    reads: u64,
}

impl PutWorkload {
    /// Creates the workload of a plan.
    pub fn new(plan: &Plan) -> Self {
        Self {
            random: Random::for_purpose(plan.seed, "puts"),
            clients: plan.clients,
            think_ms: plan.think_ms,
            ops_left: plan.operations,
            last_value: 0,
            is_stopped: false,
            pending: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            reads: 0,
        }
    }

    /// Returns the number of acknowledged puts and of answered reads.
    pub fn counts(&self) -> (usize, u64) {
        (self.acknowledged.len(), self.reads)
    }

    /// Returns the highest revision of an acknowledged put, or 1 if there is none.
    fn newest(&self) -> i64 {
        self.acknowledged.last_key_value().map_or(1, |(r, _)| *r)
    }

    fn start_random_op(&mut self, world: &mut World) {
        let ready = world.ready();
        let Some(machine) = self.random.pick(&ready) else {
            return;
        };
        self.last_value += 1;
        if matches!(world.draw_request_delivery(), RequestDelivery::Lost) {
            world.write_trace(|| format!("what a client asks m{machine} is lost on its way"));
            return world.hit("request lost on its way to a member");
        }
        let (token, waiting) = match self.random.below(12) {
            0..7 => {
                let key = format!("k{}", self.random.below(KEYS));
                let size =
                    usize::try_from(self.random.choose(&[0, 0, 10, 300, 1_500])).unwrap_or(0);
                let value = format!("{}{}", self.last_value, "x".repeat(size));
                let put = pb::PutRequest {
                    key: key.clone().into(),
                    value: value.clone().into(),
                    ..pb::PutRequest::default()
                };
                let token = world.propose(machine, Request::Put(put), Identity::NONE);
                (token, PendingOp::Put { key, value })
            }
            7..10 => {
                let newest = self.newest();
                let token = world.submit(machine, |token| Submission::ReadIndex { token });
                (token, PendingOp::Read { newest })
            }
            10 if self.random.one_in(4) => {
                let revision = self.newest() - KEPT_REVISIONS;
                let physical = self.random.one_in(2);
                let request = Request::Compaction(pb::CompactionRequest { revision, physical });
                (
                    world.propose(machine, request, Identity::NONE),
                    PendingOp::Other,
                )
            }
            _ => {
                let id = i64::try_from(self.last_value).unwrap_or(i64::MAX);
                let ttl = 1 + i64::try_from(self.random.below(3)).unwrap_or(0);
                let request = Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl });
                (
                    world.propose(machine, request, Identity::NONE),
                    PendingOp::Other,
                )
            }
        };
        if let Some(token) = token {
            self.pending.insert(token, waiting);
        }
    }

    fn handle_reply(
        &mut self,
        world: &mut World,
        machine: u64,
        token: Token,
        outcome: &SubmitResult,
    ) -> Result<(), Violation> {
        let Some(waiting) = self.pending.remove(&token) else {
            return Ok(());
        };
        if world.draw_reply_loss() {
            world.write_trace(|| format!("the answer to {} is lost on its way", token.0));
            world.hit("answer lost on its way to a client");
            return Ok(());
        }
        match (waiting, outcome) {
            (PendingOp::Put { key, value }, SubmitResult::Applied(ApplyResult::Put(result))) => {
                world.hit("put acknowledged");
                let before = self.acknowledged.insert(result.revision, (key, value));
                if before.is_some() {
                    let text = format!("revision {} was given to two writes", result.revision);
                    return Err(Violation::new("one write each revision", text));
                }
            }
            (PendingOp::Put { .. }, SubmitResult::Failed(Error::NoSpace)) => {
                world.hit("put refused for lack of space");
            }
            (PendingOp::Put { .. }, _) => world.hit("put failed"),
            (PendingOp::Read { newest }, SubmitResult::ReadReady) => {
                self.reads += 1;
                world.hit("read answered");
                let current = world
                    .reader(machine)
                    .map_or(i64::MAX, |r| r.current_revision());
                if current < newest {
                    let text =
                        format!("m{machine} reads at {current} after {newest} was acknowledged");
                    return Err(Violation::new("stale read", text));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Workload for PutWorkload {
    fn start(&mut self, world: &mut World) {
        for client in 0..self.clients {
            world.set_alarm(1 + client, client);
        }
    }

    fn note(&mut self, world: &mut World, note: WorkloadEvent) -> Result<(), Violation> {
        match note {
            WorkloadEvent::Wake(client) if !self.is_stopped && self.ops_left > 0 => {
                self.ops_left -= 1;
                self.start_random_op(world);
                let ms = 1 + self.random.below(2 * self.think_ms);
                world.set_alarm(ms, client);
            }
            WorkloadEvent::Answered {
                machine,
                token,
                outcome,
            } => return self.handle_reply(world, machine, token, &outcome),
            WorkloadEvent::Lost { token, .. } => {
                if matches!(self.pending.remove(&token), Some(PendingOp::Put { .. })) {
                    world.hit("put lost with its member");
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn stop(&mut self, _: &mut World) {
        self.is_stopped = true;
    }

    fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    fn check(&mut self, world: &mut World) -> Result<(), Violation> {
        for number in world.up() {
            let Some(reader) = world.reader(number) else {
                continue;
            };
            let may_fail = world.may_fail(number);
            let first = reader.compact_revision().max(1) + 1;
            // If a majority is lost, a member need not have all acknowledged writes.
            let ends = match world.plan().is_beyond {
                true => reader.current_revision().saturating_add(1).max(first),
                false => i64::MAX,
            };
            for (revision, (key, value)) in self.acknowledged.range(first..ends) {
                let found = reader.value_before(key.as_bytes(), revision + 1);
                let found = found.map_err(Mismatch::from_read_error);
                let is_fine = match &found {
                    Ok(record) => record
                        .as_ref()
                        .is_some_and(|r| record_matches(r, *revision, value)),
                    Err(differs) => differs.is_forgiven(may_fail),
                };
                if !is_fine {
                    let text = format!(
                        "m{number} does not hold {key:?} as acknowledged at {revision}: {found:?}"
                    );
                    return Err(Violation::new("acknowledged writes stay", text));
                }
            }
        }
        Ok(())
    }
}

fn record_matches(record: &bytes::Bytes, revision: i64, value: &str) -> bool {
    use prost::Message as _;
    use quorate_proto::mvccpb::KeyValue;
    KeyValue::decode(record.clone())
        .is_ok_and(|kv| kv.mod_revision == revision && kv.value == value.as_bytes())
}
