//! Tests of a leader whose followers are simulated with handwritten messages.
use bytes::Bytes;
use quorate_core::{Member, Proposal, Settings, Submission, SubmitResult, Token};
use quorate_proto::raftpb::{Entry, Message, MessageType};
use quorate_wal::{Batch, Wal};

use crate::following::follower_with;
use crate::harness::{MEMBER, config, put};

pub(crate) const OTHER: u64 = 3;

/// A leader whose log is written and synced at once.
pub(crate) struct LeaderHarness {
    pub(crate) member: Member,
    wal: Wal,
    unwritten: Vec<Batch>,
    now_ms: u64,
    pub(crate) replies: Vec<(Token, SubmitResult)>,
    pub(crate) notices: Vec<quorate_core::LogEvent>,
}

impl LeaderHarness {
    /// Creates a leader that has committed the first entry of its term.
    pub(crate) fn elected() -> Self {
        Self::elected_with(config())
    }

    pub(crate) fn elected_with(config: Settings) -> Self {
        Self::elect(follower_with(config))
    }

    pub(crate) fn elect(follower: (Member, Wal)) -> Self {
        let (member, wal) = follower;
        let mut leading = Self::of(member, wal);
        leading.win_election();
        leading.commit();
        leading
    }

    fn new() -> Self {
        let (member, wal) = follower_with(config());
        Self::of(member, wal)
    }

    fn of(member: Member, wal: Wal) -> Self {
        Self {
            member,
            wal,
            unwritten: Vec::new(),
            now_ms: 0,
            replies: Vec::new(),
            notices: Vec::new(),
        }
    }

    /// Advances the time without a tick.
    pub(crate) fn advance_time(&mut self, ms: u64) {
        self.now_ms += ms;
        self.member.handle_time(self.now_ms);
    }

    /// Advances the time by one tick.
    pub(crate) fn tick(&mut self) -> Vec<Message> {
        self.now_ms += config().tick_ms;
        self.member.handle_tick(self.now_ms);
        self.take_sent()
    }

    /// Returns the messages that the member sends, including those that wait for its log.
    pub(crate) fn take_sent(&mut self) -> Vec<Message> {
        let mut sent = self.take_sent_before_sync();
        while !self.unwritten.is_empty() {
            let synced = self.wal.append(&self.unwritten).unwrap();
            self.unwritten.clear();
            self.member.handle_synced(&synced);
            sent.extend(self.take_sent_before_sync());
        }
        sent
    }

    /// Returns the messages that the member sends before its log is written.
    pub(crate) fn take_sent_before_sync(&mut self) -> Vec<Message> {
        let actions = self.member.take_output();
        assert_eq!(actions.fatal, None);
        self.unwritten.extend(actions.persist);
        self.replies.extend(actions.replies);
        self.notices.extend(actions.notices);
        actions.send
    }

    /// Delivers a message of the other member, and returns the messages that the leader then sends. The term is the
    /// leader's unless given.
    pub(crate) fn exchange(&mut self, kind: MessageType, more: Message) -> Vec<Message> {
        self.deliver(kind, more);
        self.take_sent()
    }

    /// Delivers a message of the other member, but leaves the resulting actions to the caller.
    pub(crate) fn deliver(&mut self, kind: MessageType, more: Message) {
        let message = Message {
            r#type: Some(kind.into()),
            from: Some(OTHER),
            to: Some(MEMBER),
            term: more.term.or(Some(self.member.status().term())),
            ..more
        };
        self.member.handle_messages(vec![message]);
    }

    /// Lets the member win an election, but commits nothing in its term.
    fn win_election(&mut self) {
        while !self
            .tick()
            .iter()
            .any(|m| m.r#type() == MessageType::MsgPreVote)
        {}
        let next = Message {
            term: Some(self.member.status().term() + 1),
            ..Message::default()
        };
        self.exchange(MessageType::MsgPreVoteResp, next);
        self.exchange(MessageType::MsgVoteResp, Message::default());
        assert!(self.member.leads());
    }

    /// Lets the other member acknowledge all entries.
    pub(crate) fn commit(&mut self) -> Vec<Message> {
        let index = Some(self.member.status().appended());
        self.exchange(
            MessageType::MsgAppResp,
            Message {
                index,
                ..Message::default()
            },
        )
    }
}

fn read_index_request(context: &'static [u8]) -> Message {
    let entry = Entry {
        data: Some(Bytes::from_static(context)),
        ..Entry::default()
    };
    Message {
        term: Some(0),
        entries: vec![entry],
        ..Message::default()
    }
}

/// Raft silently drops such a request, and the follower would repeat it only half a second later. No time passes in this test.
#[test]
fn read_index_of_follower_waits_for_first_commit_of_term() {
    let mut leading = LeaderHarness::new();
    leading.win_election();
    let early = leading.exchange(MessageType::MsgReadIndex, read_index_request(b"forgotten"));
    assert_eq!(early, []);
    // The request is dropped with the term: the follower has repeated it to the next leader.
    let newer = Message {
        term: Some(leading.member.status().term() + 1),
        ..Message::default()
    };
    leading.exchange(MessageType::MsgHeartbeat, newer);
    assert!(!leading.member.leads());
    leading.win_election();
    let early = leading.exchange(MessageType::MsgReadIndex, read_index_request(b"question"));
    assert_eq!(early, []);
    let index = leading.member.status().appended();
    let sent = leading.commit();
    // The two are a majority.
    assert!(heartbeat_contexts(&sent).is_empty(), "{sent:?}");
    let answer = sent
        .iter()
        .find(|m| m.r#type() == MessageType::MsgReadIndexResp)
        .unwrap();
    assert_eq!((answer.to, answer.index), (Some(OTHER), Some(index)));
    assert_eq!(answer.entries[0].data.as_deref(), Some(&b"question"[..]));
    assert_eq!(leading.member.status().messages_rejected(), 0);
}

/// Returns the contexts of the heartbeats to the other member, which it must confirm.
pub(crate) fn heartbeat_contexts(sent: &[Message]) -> Vec<Bytes> {
    sent.iter()
        .filter(|m| m.r#type() == MessageType::MsgHeartbeat && m.to == Some(OTHER))
        .filter_map(|m| m.context.clone())
        .filter(|context| !context.is_empty())
        .collect()
}

pub(crate) fn heartbeat_response(context: &Bytes) -> Message {
    Message {
        context: Some(context.clone()),
        ..Message::default()
    }
}

/// A network may deliver a request twice. After a pause, a leader handles the second copy, followed by the
/// confirmations of the first. These must not count for the second copy, or for client reads between the two.
#[test]
fn read_index_confirmations_do_not_count_for_later_requests() {
    let mut leading = LeaderHarness::elected();
    // Its sender is no voter, so it needs confirmations.
    let request = Message {
        r#type: Some(MessageType::MsgReadIndex.into()),
        from: Some(9),
        to: Some(MEMBER),
        ..read_index_request(b"question")
    };
    leading.member.handle_messages(vec![request.clone()]);
    let first = heartbeat_contexts(&leading.take_sent()).pop().unwrap();
    let answered = leading.exchange(MessageType::MsgHeartbeatResp, heartbeat_response(&first));
    assert!(
        answered
            .iter()
            .any(|m| m.r#type() == MessageType::MsgReadIndexResp)
    );
    let read = Submission::ReadIndex { token: Token(5) };
    leading.member.handle_submissions(vec![read]);
    let own = heartbeat_contexts(&leading.take_sent()).pop().unwrap();
    leading.member.handle_messages(vec![request]);
    leading.exchange(MessageType::MsgHeartbeatResp, heartbeat_response(&first));
    assert!(leading.replies.is_empty(), "{:?}", leading.replies);
    leading.exchange(MessageType::MsgHeartbeatResp, heartbeat_response(&own));
    assert!(matches!(
        leading.replies[..],
        [(Token(5), SubmitResult::ReadReady)]
    ));
}

/// Otherwise, the caller would wait several seconds, and would not know whether its request was applied.
#[test]
fn peer_proposals_during_leader_transfer_go_to_next_leader() {
    let mut leading = LeaderHarness::elected();
    let sent = leading.exchange(MessageType::MsgTransferLeader, Message::default());
    assert!(
        sent.iter()
            .any(|m| m.r#type() == MessageType::MsgTimeoutNow)
    );
    let proposal = Message {
        term: Some(0),
        entries: vec![Entry {
            data: Some(Bytes::from_static(b"proposal")),
            ..Entry::default()
        }],
        ..Message::default()
    };
    let before = leading.member.status().appended();
    assert!(!is_forwarded(
        &leading.exchange(MessageType::MsgProp, proposal.clone())
    ));
    let next = Message {
        term: Some(leading.member.status().term() + 1),
        ..Message::default()
    };
    let vote = Message {
        index: Some(before),
        log_term: Some(leading.member.status().term()),
        context: Some(Bytes::from_static(b"CampaignTransfer")),
        ..next.clone()
    };
    assert!(!is_forwarded(&leading.exchange(MessageType::MsgVote, vote)));
    assert!(!leading.member.leads() && !leading.member.has_transferred_leadership());
    // The other member still sends proposals, because it does not know yet who leads.
    assert!(!is_forwarded(
        &leading.exchange(MessageType::MsgProp, proposal)
    ));
    let sent = leading.exchange(MessageType::MsgHeartbeat, next);
    assert_eq!(
        sent.iter()
            .filter(|m| is_forwarded(std::slice::from_ref(m)))
            .count(),
        2
    );
    assert!(leading.member.has_transferred_leadership());
    assert_eq!(leading.member.status().appended(), before);
}

fn is_forwarded(sent: &[Message]) -> bool {
    sent.iter().any(|m| {
        let is_it = |e: &Entry| e.data.as_deref() == Some(b"proposal");
        m.r#type() == MessageType::MsgProp && m.to == Some(OTHER) && m.entries.iter().any(is_it)
    })
}

#[test]
fn client_proposals_during_leader_transfer_go_to_next_leader() {
    let mut leading = LeaderHarness::elected();
    leading.exchange(MessageType::MsgTransferLeader, Message::default());
    let proposal = Proposal {
        token: Token(5),
        request: put("a", "sought", 0),
        raw: None,
        identity: quorate_auth::Identity::default(),
        added_bytes: 0,
    };
    leading
        .member
        .handle_submissions(vec![Submission::Propose(proposal)]);
    let is_put = |e: &Entry| {
        let data = e.data.as_deref().unwrap_or_default();
        data.windows(6).any(|part| part == b"sought")
    };
    let holds_put = |m: &Message| m.entries.iter().any(is_put);
    assert!(!leading.take_sent().iter().any(holds_put));
    assert!(leading.replies.is_empty(), "{:?}", leading.replies);
    let next = Message {
        term: Some(leading.member.status().term() + 1),
        ..Message::default()
    };
    let sent = leading.exchange(MessageType::MsgHeartbeat, next);
    let passed: Vec<_> = sent.iter().filter(|m| holds_put(m)).collect();
    assert_eq!(passed.len(), 1);
    assert_eq!(
        (passed[0].r#type(), passed[0].to),
        (MessageType::MsgProp, Some(OTHER))
    );
}

/// Delivers a response ten times, and returns the numbers of appends with and without entries that follow.
fn appends_after(
    leading: &mut LeaderHarness,
    kind: MessageType,
    response: &Message,
) -> (usize, usize) {
    let sent = (0..10).flat_map(|_| leading.exchange(kind, response.clone()));
    let appends = sent.filter(|m| m.r#type() == MessageType::MsgApp && m.to() == OTHER);
    let (empty, full): (Vec<_>, Vec<_>) = appends.partition(|m| m.entries.is_empty());
    (full.len(), empty.len())
}

#[test]
fn probe_is_repeated_without_entries_until_they_prove_lost() {
    use MessageType::{MsgAppResp, MsgHeartbeatResp};
    let mut leading = LeaderHarness::elected();
    leading.commit();
    let behind = Message {
        index: Some(leading.member.status().appended()),
        ..Message::default()
    };
    let proposal = Proposal {
        token: Token(5),
        request: put("a", "b", 0),
        raw: None,
        identity: quorate_auth::Identity::default(),
        added_bytes: 0,
    };
    leading
        .member
        .handle_submissions(vec![Submission::Propose(proposal)]);
    leading.take_sent();
    leading
        .member
        .handle_unreachable(quorate_proto::MemberId(OTHER));
    let alive = Message::default();
    assert_eq!(
        appends_after(&mut leading, MsgHeartbeatResp, &alive),
        (1, 9)
    );
    for _ in 0..2 {
        assert_eq!(appends_after(&mut leading, MsgAppResp, &behind), (1, 0));
        assert_eq!(
            appends_after(&mut leading, MsgHeartbeatResp, &alive),
            (0, 10)
        );
        leading.tick();
    }
}

#[test]
fn probe_keeps_entries_that_an_unmatched_follower_must_compare() {
    let mut leading = LeaderHarness::new();
    leading.win_election();
    for (commit, expected) in [(0, (0, 10)), (leading.member.status().appended(), (10, 0))] {
        let response = Message {
            commit: Some(commit),
            ..Message::default()
        };
        assert_eq!(
            appends_after(&mut leading, MessageType::MsgHeartbeatResp, &response),
            expected
        );
    }
}
