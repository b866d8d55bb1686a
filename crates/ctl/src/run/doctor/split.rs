//! Compares the leaders behind several URLs. One list of members cannot show that a URL leads into another cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_insight::doctor::Report;

use super::Survey;

/// Time after which a leader that was replaced has found that out: two election timeouts of the default length, and a margin.
const SETTLE_TIME: Duration = Duration::from_millis(2_500);

/// The leaders that the members at some URLs name.
pub(super) struct Leaders {
    /// URLs with the id of their leader.
    named: Vec<(String, u64)>,
    /// URLs at which no member responds.
    pub(super) silent: Vec<String>,
}

impl Leaders {
    pub(super) async fn ask(survey: &Survey, urls: BTreeSet<&String>) -> Self {
        let responses = join_all(urls.iter().map(|url| survey.leader_at(url))).await;
        let (mut named, mut silent) = (Vec::new(), Vec::new());
        for (url, response) in urls.into_iter().zip(responses) {
            match response {
                Ok(leader) => named.extend(leader.map(|id| (url.clone(), id))),
                Err(_) => silent.push(url.clone()),
            }
        }
        Self { named, silent }
    }

    /// Adds a finding if the leaders differ, and still do after the time of an election.
    pub(super) async fn check(&self, survey: &Survey, report: &mut Report) {
        if !self.differ() {
            return;
        }
        tokio::time::sleep(SETTLE_TIME).await;
        let again = Self::ask(survey, self.named.iter().map(|(url, _)| url).collect()).await;
        if again.differ() {
            report.add_split(&again.named);
        }
    }

    fn differ(&self) -> bool {
        self.named.windows(2).any(|pair| pair[0].1 != pair[1].1)
    }
}
