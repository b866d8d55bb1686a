//! Requests of one thread that wait for their results, by token.
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use quorate_core::{Admitted, SubmitResult, Ticket, Token};

/// Maximum number of waiting requests per thread; more fail with "too many requests".
const WAITERS_MAX: usize = 1 << 20;

const GENERATION_MASK: u32 = 0x00ff_ffff;

#[derive(Debug)]
enum State {
    Free,
    Waiting(Option<Waker>),
    Done(SubmitResult),
}

#[derive(Debug)]
struct Slot {
    generation: u32,
    state: State,
    stage: Stage,
    /// `None` if the request did not have to wait for admission, `Some(None)` while it waits, and then the time of admission.
    admitted: Option<Option<Instant>>,
}

/// Place of a request that has no result yet.
#[derive(Debug, Default)]
pub(super) enum Stage {
    /// It was submitted without admission.
    #[default]
    Submitted,
    /// It waits for admission.
    Queued(Ticket),
    Admitted(Admitted),
}

/// Slots of the waiting requests. A token names a slot, and its generation, which changes with each use.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    slots: Vec<Slot>,
    free: Vec<u32>,
}

impl Waiters {
    /// Returns the number of slots in use.
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Takes a free slot for a request of `thread`, and returns its token. Returns `None` if too many are in use.
    pub(super) fn acquire(&mut self, thread: usize) -> Option<Token> {
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None if self.slots.len() >= WAITERS_MAX => return None,
            None => {
                self.slots.push(Slot {
                    generation: 0,
                    state: State::Free,
                    stage: Stage::Submitted,
                    admitted: None,
                });
                u32::try_from(self.slots.len() - 1).expect("there are fewer waiters than that")
            }
        };
        let at = usize::try_from(slot).expect("a slot's number indexes memory");
        self.slots[at].state = State::Waiting(None);
        self.slots[at].admitted = None;
        Some(token(thread, self.slots[at].generation, slot))
    }

    /// Sets how far a request has come through admission, and returns its former stage.
    pub(super) fn replace_stage(&mut self, token: Token, stage: Stage) -> Stage {
        let slot = self.slot(token);
        slot.map_or(Stage::Submitted, |s| std::mem::replace(&mut s.stage, stage))
    }

    /// Records the time at which a request has passed admission, or with `None` that it still waits for admission.
    pub(super) fn set_admitted(&mut self, token: Token, at: Option<Instant>) {
        if let Some(slot) = self.slot(token) {
            slot.admitted = Some(at);
        }
    }

    /// Returns the time at which a request has passed admission: `started`, the time of the request, if it did not have
    /// to wait, and `None` while it waits.
    pub(super) fn submitted(&self, token: Token, started: Instant) -> Option<Instant> {
        self.slots
            .get(slot_of(token))?
            .admitted
            .unwrap_or(Some(started))
    }

    /// Stores the result of a request and wakes its task. Ignores the result of a cancelled request.
    pub(super) fn complete(&mut self, token: Token, result: SubmitResult) {
        let Some(slot) = self.slot(token) else { return };
        let previous = std::mem::replace(&mut slot.state, State::Done(result));
        if let State::Waiting(Some(waker)) = previous {
            waker.wake();
        }
    }

    /// Returns the result of a request and frees its slot, or registers the task to wake when there is a result.
    pub(super) fn poll_result(&mut self, token: Token, cx: &Context<'_>) -> Poll<SubmitResult> {
        let slot = self
            .slot(token)
            .expect("a waiter's slot is its own until it is done");
        if let State::Waiting(waker) = &mut slot.state {
            let is_registered = waker.as_ref().is_some_and(|old| old.will_wake(cx.waker()));
            if !is_registered {
                *waker = Some(cx.waker().clone());
            }
            return Poll::Pending;
        }
        let State::Done(result) = std::mem::replace(&mut slot.state, State::Free) else {
            unreachable!("a slot is not free while its waiter waits")
        };
        self.release(token);
        Poll::Ready(result)
    }

    /// Returns the slot of a token, or `None` if the slot was released since the token was made.
    fn slot(&mut self, token: Token) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(slot_of(token))?;
        (slot.generation == generation_of(token)).then_some(slot)
    }

    /// Frees the slot of a token. A result that still arrives for the token is then ignored.
    pub(super) fn release(&mut self, token: Token) {
        let Some(slot) = self.slot(token) else { return };
        slot.state = State::Free;
        slot.generation = slot.generation.wrapping_add(1) & GENERATION_MASK;
        self.free
            .push(u32::try_from(slot_of(token)).expect("a slot's number is 32 bits of its token"));
    }
}

/// Builds the token of a request.
///
/// **Shape**: 8 bits of thread, 24 bits of generation, 32 bits of slot, from the top.
pub(super) fn token(thread: usize, generation: u32, slot: u32) -> Token {
    let thread = u64::try_from(thread).unwrap_or(u64::MAX);
    Token(thread << 56 | u64::from(generation & GENERATION_MASK) << 32 | u64::from(slot))
}

pub(super) fn thread_of(token: Token) -> usize {
    let [thread, ..] = token.0.to_be_bytes();
    usize::from(thread)
}

fn generation_of(token: Token) -> u32 {
    u32::try_from(token.0 >> 32).unwrap_or(0) & GENERATION_MASK
}

pub(super) fn slot_of(token: Token) -> usize {
    usize::try_from(token.0 & u64::from(u32::MAX)).unwrap_or(usize::MAX)
}
