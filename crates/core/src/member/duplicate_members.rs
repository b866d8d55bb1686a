//! Detection of members that the cluster has twice: by another spelling of a peer URL, by name, or by client URL.
//!
//! This check runs before a change is proposed, and otherwise only logs. When a change is applied, etcd's rules decide,
//! which compare texts, because there may be etcd members in the cluster.
use super::Member;
use crate::actions::LogEvent;
use crate::url_similarity::{UrlSimilarity, compare};
use crate::{ChangeError, ClusterMember, Error, MemberChange};

impl Member {
    /// Checks that no other member uses one of the new peer URLs, as far as their texts show. Logs URLs that may be the same.
    ///
    /// # Errors
    /// Returns [`ChangeError::PeerUrlExists`] if another member uses the URL.
    pub(super) fn check_addresses(&mut self, change: &MemberChange) -> Result<(), Error> {
        let (own, urls) = match change {
            MemberChange::Add { peer_urls, .. } => (None, peer_urls),
            // As in etcd, an update of an unknown member must fail because of its id, not because of its URLs.
            MemberChange::Update { id, .. } if self.stores.cluster.member(id.0).is_none() => {
                return Ok(());
            }
            MemberChange::Update { id, peer_urls } => (Some(id.0), peer_urls),
            MemberChange::Remove { .. } | MemberChange::Promote { .. } => return Ok(()),
        };
        let urls_of = |member: &ClusterMember| member.peer_urls.clone();
        let Some((similarity, url, id, name)) = self.most_similar_url(own, urls, urls_of) else {
            return Ok(());
        };
        let notice = LogEvent::PeerUrlTaken { url, id, name };
        self.actions.notices.push(notice);
        if similarity == UrlSimilarity::Same {
            return Err(Error::Membership(ChangeError::PeerUrlExists));
        }
        Ok(())
    }

    /// Logs another member that has the same name or client URL as this one.
    pub(super) fn log_duplicate_members(&mut self) {
        let own = self.config.member_id.0;
        let name = self.config.name.clone();
        let is_namesake = |m: &&ClusterMember| m.id != own && m.name == name && !name.is_empty();
        let namesake = self.stores.cluster.members().find(is_namesake);
        let mut notices: Vec<LogEvent> = namesake
            .map(|member| LogEvent::NameTaken {
                name: name.clone(),
                id: member.id,
            })
            .into_iter()
            .collect();
        let urls_of = |member: &ClusterMember| member.client_urls.clone();
        let most_similar = self.most_similar_url(Some(own), &self.config.client_urls, urls_of);
        notices.extend(
            most_similar.map(|(_, url, id, name)| LogEvent::ClientUrlTaken { url, id, name }),
        );
        self.actions.notices.extend(notices);
    }

    /// Finds the one of `urls` that is most similar to a URL (`urls_of`) of a member other than `excluded_id`.
    ///
    /// Returns the similarity, that URL, and the member's id and name; `None` if no URL is similar.
    fn most_similar_url(
        &self,
        excluded_id: Option<u64>,
        urls: &[String],
        urls_of: impl Fn(&ClusterMember) -> Vec<String>,
    ) -> Option<(UrlSimilarity, String, u64, String)> {
        let others = self
            .stores
            .cluster
            .members()
            .filter(|m| Some(m.id) != excluded_id);
        others
            .flat_map(|member| {
                urls_of(member)
                    .into_iter()
                    .map(move |known| (member, known))
            })
            .flat_map(|(member, known)| {
                urls.iter().map(move |url| {
                    let similarity = compare(url, &known);
                    (similarity, url.clone(), member.id, member.name.clone())
                })
            })
            .filter(|(likeness, ..)| *likeness != UrlSimilarity::None)
            .max_by_key(|(likeness, ..)| *likeness)
    }
}
