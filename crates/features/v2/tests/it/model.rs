//! Random requests give the same responses and events as with a tree in memory, also if they were planned earlier.
use proptest::prelude::*;
use proptest::sample::select;
use quorate_v2::{Action, Event, ExpiryQueue, KeyPath, MemoryTree, Operation, WatcherId, Write};

use crate::harness::{Member, SECOND, body, path, write};

#[derive(Clone, Debug)]
enum Step {
    Get(String, bool),
    /// Writes that are all planned before the first is applied. `INDEX` stands for the modified index of the node.
    Writes(Vec<String>),
    /// Stream from so many indexes back.
    Watch(String, bool, u64),
    Tick,
    ForeignPut,
}

fn paths() -> impl Strategy<Value = String> {
    let names = select(&["/a", "/a", "/a", "/ab", "/a-", "/_h"][..]);
    prop::collection::vec(names, 0..4).prop_map(|names| format!("/{}", names.concat()))
}

fn writes() -> impl Strategy<Value = String> {
    let methods = select(
        &[
            "PUT", "PUT", "PUT", "PUT", "PUT", "DELETE", "DELETE", "POST",
        ][..],
    );
    let content = select(
        &[
            "",
            "value=1",
            "value=2",
            "value=1&ttl=1",
            "ttl=3",
            "refresh=true&ttl=2",
        ][..],
    );
    let kind = select(&["", "", "", "dir=true", "recursive=true"][..]);
    let conditions = [
        "",
        "",
        "",
        "prevExist=true",
        "prevExist=false",
        "prevValue=1",
        "prevIndex=INDEX",
    ];
    (methods, paths(), content, kind, select(conditions.to_vec())).prop_map(
        |(method, path, content, kind, condition)| {
            format!("{method} {path}?{content}&{kind}&{condition}")
        },
    )
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => (paths(), any::<bool>()).prop_map(|(path, is_recursive)| Step::Get(path, is_recursive)),
        10 => prop::collection::vec(writes(), 1..4).prop_map(Step::Writes),
        1 => (paths(), any::<bool>(), 0..30u64).prop_map(|(path, all, back)| Step::Watch(path, all, back)),
        1 => Just(Step::Tick),
        1 => Just(Step::ForeignPut),
    ]
}

struct Stream {
    id: WatcherId,
    path: KeyPath,
    is_recursive: bool,
    wait_index: u64,
    /// Index of the tree when the stream began.
    begun_index: u64,
}

struct Run {
    member: Member,
    model: MemoryTree,
    expiry: ExpiryQueue,
    /// Events that watches may see, each with the paths that existed before.
    events: Vec<(Event, Vec<KeyPath>)>,
    streams: Vec<Stream>,
}

impl Run {
    fn step(&mut self, step: &Step) {
        match step {
            Step::Get(text, is_recursive) => {
                let wanted = self
                    .model
                    .get(self.member.now_ns, &path(text), *is_recursive);
                let got = self
                    .member
                    .call(&format!("GET {text}?recursive={is_recursive}"));
                assert_eq!(body(got), body(wanted));
            }
            Step::Writes(texts) => self.write_all(texts),
            Step::Watch(text, is_recursive, back) => {
                let wait_index = (self.model.index + 2).saturating_sub(*back).max(1);
                let query = format!(
                    "wait=true&stream=true&recursive={is_recursive}&waitIndex={wait_index}"
                );
                self.streams.push(Stream {
                    id: self
                        .member
                        .watch(&format!("GET {text}?{query}"))
                        .expect("the history is short"),
                    path: path(text),
                    is_recursive: *is_recursive,
                    wait_index,
                    begun_index: self.model.index,
                });
            }
            Step::Tick => self.tick(),
            Step::ForeignPut => {
                self.member.put_v3("/v2store0", "");
                self.model.index += 1;
            }
        }
    }

    fn paths(&self) -> Vec<KeyPath> {
        self.model.nodes().map(|node| node.path.clone()).collect()
    }

    fn write_all(&mut self, texts: &[String]) {
        let with_index = |text: &String| {
            let found = self
                .model
                .get(0, &write(&text.replace("INDEX", "1")).path, false);
            let index = found.map_or(1, |event| event.node.modified_index);
            write(&text.replace("INDEX", &index.to_string()))
        };
        let writes: Vec<Write> = texts.iter().map(with_index).collect();
        let plans: Vec<_> = writes
            .iter()
            .map(|write| self.member.plan(write).ok())
            .collect();
        for (mut write, plan) in writes.into_iter().zip(plans) {
            let got = plan
                .and_then(|(request, plan)| self.member.finish(request, plan))
                .map(Ok);
            let got = got.unwrap_or_else(|| {
                let (request, plan) = self.member.plan(&write)?;
                Ok(self.member.finish(request, plan).expect("the plan is new"))
            });
            if let (Operation::CreateInOrder, Ok(event)) = (&write.operation, &got) {
                // The name may be an earlier index, but must follow all other numbers in the directory.
                let is_later = |other: &KeyPath| {
                    let name = other.below(&write.path).unwrap_or_default();
                    name.starts_with(b"/0") && *other >= event.node.path
                };
                assert!(!self.paths().iter().any(is_later), "{event:?}");
                write.path = event.node.path.clone();
                write.operation = Operation::Create;
            }
            let before = self.paths();
            let wanted = self.model.write(self.member.now_ns, &write);
            if let Ok(event) = &wanted
                && (!write.is_refresh
                    || event.action == Action::Create
                    || event.action.is_removal())
            {
                self.events.push((event.clone(), before));
            }
            assert_eq!(body(got), body(wanted), "{write:?}");
        }
    }

    fn tick(&mut self) {
        self.member.now_ns += SECOND;
        let now_ns = self.member.now_ns;
        while self
            .expiry
            .advance(now_ns, &self.member.layout, &self.member.reader)
            .expect("the store works")
        {}
        for path in self.expiry.due(now_ns).cloned().collect::<Vec<_>>() {
            let before = self.paths();
            let planned = self
                .member
                .read(|tree| tree.plan_expiry(now_ns, &path))
                .expect("the store works");
            let got = planned.and_then(|(request, plan)| {
                self.member.finish(request, plan.expect("no key is stale"))
            });
            assert_eq!(got, self.model.expire(now_ns, &path));
            self.events.extend(got.map(|event| (event, before)));
        }
        assert_eq!(self.model.next_due(now_ns), None);
    }

    fn check_streams(&mut self) {
        for stream in &self.streams {
            let sees = |(event, before): &&(Event, Vec<KeyPath>)| {
                let changed = &event.node.path;
                let watched = &stream.path;
                let is_below = changed.below(watched).is_some() && !changed.is_hidden_from(watched);
                let is_removed = event.action.is_removal()
                    && event.node.is_dir
                    && watched.below(changed).is_some()
                    && (event.index <= stream.begun_index || before.contains(watched));
                event.index >= stream.wait_index
                    && (changed == watched || (stream.is_recursive && is_below) || is_removed)
            };
            let wanted: Vec<_> = self
                .events
                .iter()
                .filter(sees)
                .map(|(event, _)| without_prev_ttl(&event.to_json()))
                .collect();
            let (got, has_ended) = self.member.events(stream.id);
            let got: Vec<_> = got.iter().map(|line| without_prev_ttl(line)).collect();
            assert_eq!((got, has_ended), (wanted, false), "{:?}", stream.path);
        }
    }
}

/// Removes the previous TTL. A write that was planned before the node got one stores no time for it.
fn without_prev_ttl(line: &[u8]) -> serde_json::Value {
    let mut event: serde_json::Value = serde_json::from_slice(line).expect("an event is JSON");
    if let Some(prev) = event
        .get_mut("prevNode")
        .and_then(|prev| prev.as_object_mut())
    {
        prev.remove("ttl");
    }
    event
}

proptest! {
    #![proptest_config(ProptestConfig { cases: test_size::pick(15, 200), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn tree_behaves_like_the_model(steps in prop::collection::vec(steps(), 1..80)) {
        let mut run = Run {
            member: Member::new(),
            model: MemoryTree::default(),
            expiry: ExpiryQueue::new(true),
            events: Vec::new(),
            streams: Vec::new(),
        };
        for step in steps.iter().chain([&Step::Get("/".to_owned(), true)]) {
            run.step(step);
            while run.member.hub.advance(&run.member.layout, &run.member.reader) {}
        }
        run.check_streams();
    }
}
