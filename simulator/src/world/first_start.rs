//! Runs the [`FirstStart`] of a member without data, which asks the others whether it may found or join their cluster.
use quorate_config::{InitialClusterConfig, Url};
use quorate_core::request_timeout_ms;
use quorate_node::start::initial_cluster::{
    FirstStart, JoinError, Question, Response, RunningCluster, Settings, Step,
};
use quorate_node::start::{LastFailure, Plan};
use quorate_server::bootstrap::Start;

use super::starts::{Cause, Starting};
use super::{Event, World};
use crate::check::Violation;
use crate::node::{Machine, machine_at};

/// Possible times until a response arrives, in milliseconds.
const ANSWER_MS: [u64; 5] = [1, 2, 3, 40, 300];
/// Milliseconds until a member that could not join is started again.
const RETRY_MS: u64 = 300;

/// A first start, with its open questions.
#[derive(Debug)]
pub(super) struct Inquiry {
    starting: Box<Starting>,
    plan: Plan,
    first_start: FirstStart,
    /// Responses on their way, with the times at which they arrive.
    responses: Vec<(u64, Response)>,
}

impl World {
    /// Lets a member ask the others. One that joins has the present members in its flags.
    pub(super) fn begin_inquiry(&mut self, starting: Box<Starting>, plan: Plan) {
        let number = starting.number;
        let machine = &self.machines[&number];
        let start = machine.start.clone();
        let own = machine.member_id;
        let epoch = machine.epoch;
        let present = self.members();
        let members: Vec<(u64, &[String])> = match &start {
            Start::Found { members, .. } => members.iter().map(|m| (m.id, &*m.peer_urls)).collect(),
            _ => present.iter().map(|m| (m.id, &*m.peer_ur_ls)).collect(),
        };
        let parse = |urls: &[String]| urls.iter().flat_map(|url| Url::parse(url)).collect();
        let named = members
            .iter()
            .map(|(id, urls)| (id.to_string(), parse(urls)));
        let joins = matches!(start, Start::Join { .. });
        let settings = Settings {
            name: own.0.to_string(),
            initial: InitialClusterConfig {
                members: named.collect(),
                token: String::new(),
                joins,
            },
            max_learners: present.iter().filter(|m| m.is_learner).count(),
            version: quorate_config::version::MAJOR_MINOR,
            request_timeout_ms: request_timeout_ms(machine.limits.election_ms()),
        };
        let first_start = match joins {
            true => FirstStart::join(settings),
            false => FirstStart::found(settings, start, self.now_ms),
        };
        let responses = Vec::new();
        self.continue_inquiry(
            number,
            epoch,
            Inquiry {
                starting,
                plan,
                first_start,
                responses,
            },
        );
    }

    /// Passes on the responses that have arrived, and sends the next questions.
    pub(super) fn continue_inquiry(&mut self, number: u64, epoch: u64, mut inquiry: Inquiry) {
        if self.machine_to_start(number, epoch).is_none() {
            return;
        }
        let now_ms = self.now_ms;
        let Inquiry {
            first_start,
            responses,
            ..
        } = &mut inquiry;
        for (_, response) in responses.extract_if(.., |(at_ms, _)| *at_ms <= now_ms) {
            first_start.handle_response(now_ms, response, &|_, _| Err("other URLs".to_owned()));
        }
        let until_ms = loop {
            match first_start.poll(now_ms) {
                Step::Ask(question, timeout_ms) => {
                    let (ms, response) = self.draw_response(number, &question, timeout_ms);
                    responses.push((now_ms + ms, response));
                }
                Step::Wait(until_ms) => break until_ms,
                Step::Done(result) => return self.finish_inquiry(&inquiry, result),
            }
        };
        let times = responses.iter().map(|(at_ms, _)| *at_ms).chain(until_ms);
        let ms = times.min().expect("it waits for something") - now_ms;
        self.after(ms, number, Event::Inquire(Box::new(inquiry)));
    }

    /// Returns the time that a question from machine `number` takes, and its response.
    fn draw_response(
        &mut self,
        number: u64,
        question: &Question,
        timeout_ms: u64,
    ) -> (u64, Response) {
        let ms = self.member_list_random.choose(&ANSWER_MS);
        let url = match question {
            Question::Members(url) => Some(url),
            Question::Downgrade(urls) | Question::ClusterVersion(_, urls) => urls.first(),
        };
        let machine = url.and_then(|url| self.machine(machine_at(url)?));
        let Some((machine, member)) = machine.and_then(|m| Some((m, m.member()?))) else {
            return (1, Response::Failed);
        };
        let is_cut = |a, b| self.network.is_cut(a, b, self.now_ms);
        let to = machine.number;
        if machine.is_paused(self.now_ms) || is_cut(number, to) || is_cut(to, number) {
            return (timeout_ms, Response::Failed);
        }
        let status = member.status();
        let response = match question {
            Question::Members(_) => Response::Members(RunningCluster {
                cluster_id: status.cluster_id(),
                members: status.members().to_vec(),
            }),
            Question::Downgrade(_) => Response::Downgrade(status.downgrade_target().is_some()),
            Question::ClusterVersion(..) => {
                Response::ClusterVersion(status.cluster_version().to_string())
            }
        };
        (ms, response)
    }

    fn finish_inquiry(&mut self, inquiry: &Inquiry, result: Result<Start, JoinError>) {
        let number = inquiry.starting.number;
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        let own = machine.member_id;
        machine.shown = None;
        let why = match result {
            Ok(start) if start.identity() == machine.start.identity() => {
                machine.start = start;
                self.hit("member started after it had asked the others");
                return self.open_and_run(&inquiry.starting, inquiry.plan);
            }
            // A member that is behind lists the one that had this address before.
            Ok(_) => "it has found the id of another member".to_owned(),
            Err(error @ JoinError::AlreadyBootstrapped { member_id, .. }) if member_id == own => {
                return self.refuse_for_good(number, &error);
            }
            // The cluster may never end its downgrade, or agree on a version, without this member.
            Err(JoinError::Incompatible) => {
                self.hit("joining member did not fit the version");
                return self.open_and_run(&inquiry.starting, inquiry.plan);
            }
            Err(error) => error.to_string(),
        };
        self.write_trace(|| format!("m{number} does not join: {why}"));
        if self.is_removal_known(number) {
            return self
                .remove_for_good(number, "is let go, since it was removed before its start");
        }
        self.hit("member could not join, and tried again");
        self.after(RETRY_MS, number, Event::Start);
    }

    /// Returns true if a running member knows that the member on machine `number` is removed.
    pub(super) fn is_removal_known(&self, number: u64) -> bool {
        let own = self.machines[&number].member_id;
        let mut members = self.machines().filter_map(Machine::member);
        members.any(|member| member.status().is_removed(own))
    }

    /// Handles a member that has run before, according to another one.
    fn refuse_for_good(&mut self, number: u64, error: &JoinError) {
        let text = format!("m{number} does not start: data was lost: {error}");
        if !self.has_empty_disk(number) {
            return self.fail(Violation::new("disks that nothing happened to", text));
        }
        self.write_trace(|| text.clone());
        self.hit("member without its data was refused at its start");
        self.end_process(number, None);
        let cause = Cause {
            why: text,
            is_final: true,
        };
        self.go_on_after(number, LastFailure::LostLog, cause);
    }
}
