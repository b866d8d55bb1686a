//! Detection of members that the cluster has twice: by another spelling of a peer URL, by name, or by client URL.
//!
//! This check runs before a change is proposed, and otherwise only logs. When a change is applied, etcd's rules decide,
//! which compare texts, because there may be etcd members in the cluster.
use crate::output::LogEvent;
use crate::parts::context::Context;
use crate::url_similarity::{UrlSimilarity, compare};
use crate::{ChangeError, Cluster, ClusterMember, Error, MemberChange};

/// A URL that resembles a URL of another member.
struct SimilarUrl {
    url: String,
    similarity: UrlSimilarity,
    member_id: u64,
    member_name: String,
}

/// Checks that no other member uses one of the new peer URLs, as far as their texts show. Logs URLs that may be the same.
///
/// # Errors
/// Returns [`ChangeError::PeerUrlExists`] if another member uses the URL.
pub(super) fn check_addresses(
    cx: &mut Context,
    cluster: &Cluster,
    change: &MemberChange,
) -> Result<(), Error> {
    let (updated_id, urls) = match change {
        MemberChange::Add { peer_urls, .. } => (None, peer_urls),
        // As in etcd, an update of an unknown member must fail because of its id, not because of its URLs.
        MemberChange::Update { id, .. } if cluster.member(id.0).is_none() => {
            return Ok(());
        }
        MemberChange::Update { id, peer_urls } => (Some(id.0), peer_urls),
        MemberChange::Remove { .. } | MemberChange::Promote { .. } => return Ok(()),
    };
    let urls_of = |member: &ClusterMember| member.peer_urls.clone();
    let Some(similar) = most_similar_url(cluster, updated_id, urls, urls_of) else {
        return Ok(());
    };
    cx.log(LogEvent::PeerUrlTaken {
        url: similar.url,
        id: similar.member_id,
        name: similar.member_name,
    });
    if similar.similarity == UrlSimilarity::Same {
        return Err(Error::Membership(ChangeError::PeerUrlExists));
    }
    Ok(())
}

/// Logs another member that has the same name or client URL as this one.
pub(super) fn log_duplicate_members(cx: &mut Context, cluster: &Cluster) {
    let own_id = cx.settings.member_id.0;
    let name = &cx.settings.name;
    let has_same_name = |member: &&ClusterMember| member.id != own_id && member.name == *name;
    if !name.is_empty()
        && let Some(member) = cluster.members().find(has_same_name)
    {
        cx.log(LogEvent::NameTaken {
            name: name.clone(),
            id: member.id,
        });
    }
    let urls_of = |member: &ClusterMember| member.client_urls.clone();
    if let Some(similar) =
        most_similar_url(cluster, Some(own_id), &cx.settings.client_urls, urls_of)
    {
        cx.log(LogEvent::ClientUrlTaken {
            url: similar.url,
            id: similar.member_id,
            name: similar.member_name,
        });
    }
}

/// Finds the one of `urls` that is most similar to a URL (`urls_of`) of a member other than `excluded_id`. Returns the
/// last of equally similar ones, or `None` if no URL is similar.
fn most_similar_url(
    cluster: &Cluster,
    excluded_id: Option<u64>,
    urls: &[String],
    urls_of: impl Fn(&ClusterMember) -> Vec<String>,
) -> Option<SimilarUrl> {
    let mut best: Option<SimilarUrl> = None;
    let members = cluster.members();
    for member in members.filter(|member| Some(member.id) != excluded_id) {
        for member_url in urls_of(member) {
            for url in urls {
                let similarity = compare(url, &member_url);
                let is_best = best
                    .as_ref()
                    .is_none_or(|best| similarity >= best.similarity);
                if similarity != UrlSimilarity::None && is_best {
                    best = Some(SimilarUrl {
                        url: url.clone(),
                        similarity,
                        member_id: member.id,
                        member_name: member.name.clone(),
                    });
                }
            }
        }
    }
    best
}
