//! Coalesced watches.
//!
//! ```text
//! member -> feed -> hub: a queue for each stream -> stream -> client
//! ```
//!
//! A *feed* is one watcher on a member, on a call of its own. Each watcher of a client starts with its own feed, so the member
//! checks its permission and its revision. Once the feed has caught up, it merges into another one with the same token and keys.
//!
//! Every watcher knows the next revision that it needs, and no event is lost because every recovery starts from there:
//!
//! | situation | action |
//! |---|---|
//! | the connection to the member breaks | the feed resumes on any member |
//! | the queue of a stream is full, and others have room | its watcher leaves the feed, and gets a new one when the client has read the queue |
//! | the queues of all watchers of a feed are full | the feed waits; after some seconds all its watchers leave it |
//! | the next revision is compacted | the watcher is cancelled, as on a member |
//! | the member rejects a resumed feed, as with an expired token | the stream fails as unavailable, and the client resumes by itself |
mod batch;
mod hub;
mod stream;
mod upstream;

pub(super) use hub::Hub;
pub(super) use stream::serve;
