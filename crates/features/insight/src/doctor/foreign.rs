//! The check for peers that belong to another cluster, or hold another history.

use std::collections::BTreeMap;

use super::{Examined, FOREIGN_REMEDY, Report};

/// The reports about one ignored peer.
#[derive(Default)]
struct Ignored<'a> {
    url: &'a str,
    is_running: bool,
    reporters: Vec<String>,
}

impl Report {
    /// Reports the peers that members ignore because they belong to another cluster or have another lineage, which
    /// means that their data comes from a different history, such as another restore.
    pub(super) fn check_foreign_peers(&mut self, members: &[Examined]) {
        let mut peers = BTreeMap::<u64, Ignored<'_>>::new();
        for examined in members {
            let Some(metrics) = &examined.metrics else {
                continue;
            };
            let label = examined.label();
            for (labels, up) in metrics.series("quorate_ignored_peer_up") {
                if let [id, url] = labels[..]
                    && let Ok(id) = u64::from_str_radix(id, 16)
                {
                    let peer = peers.entry(id).or_default();
                    // This prefers any URL to an empty one.
                    peer.url = peer.url.max(url);
                    peer.is_running = peer.is_running || up > 0.0;
                    peer.reporters.push(label.clone());
                }
            }
            // The findings about the ignored peers cover those with another lineage.
            let mut kinds = metrics.series("quorate_foreign_peers");
            if kinds.any(|(kind, count)| kind[..] == ["cluster"] && count > 0.0) {
                let problem = format!(
                    "Clients may get different data: a member of another cluster calls {label} or uses the address of one of its peers."
                );
                self.add("foreign", Some(examined), problem, FOREIGN_REMEDY)
                    .critical();
            }
        }
        for (id, peer) in peers {
            self.add_ignored(id, &peer, members);
        }
    }

    /// Reports an ignored peer with another lineage: as critical while it runs, as a warning if it is a stopped member
    /// of the cluster, and otherwise as a note. Also records its ID, so that it is not reported again as unreachable.
    fn add_ignored(&mut self, id: u64, peer: &Ignored<'_>, members: &[Examined]) {
        self.foreign_peers.insert(id);
        let listed = members.iter().find(|m| m.member.id == id);
        let url = listed
            .and_then(|m| m.member.peer_ur_ls.first())
            .map_or(peer.url, String::as_str);
        let fact = format!(
            "member {id:x} at {url} has a different lineage than {}",
            peer.reporters.join(", ")
        );
        if peer.is_running {
            let remedy = match members.iter().any(|m| m.has_leader() == Some(true)) {
                true => FOREIGN_REMEDY,
                false => {
                    "if the members were restored from different snapshots, restore them all from the same one; writes that it lacks are lost"
                }
            };
            self.add(
                "foreign",
                listed,
                format!("Clients may get different data: {fact} and is being ignored."),
                remedy,
            )
            .critical();
        } else if listed.is_some() {
            let remedy = "follow the instructions at the end of its log; keep its files, which may contain writes that the cluster lacks";
            self.add("foreign", listed, format!("{fact} and has stopped"), remedy);
        } else {
            self.notes
                .push(format!("The unlisted {fact} and has stopped."));
        }
    }
}
