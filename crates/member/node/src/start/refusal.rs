//! The words with which a start is refused.
use quorate_core::LineageSummary;

use super::Refusal;
use super::survey::Survey;
use crate::data_dir::{Content, REPLACED_FILE, notes};

/// Returns the error message for a refused start. It is empty for invalid flags, whose message the caller has.
pub(super) fn describe(refusal: Refusal, survey: Survey<'_>) -> String {
    let Survey { flags, facts, .. } = survey;
    match refusal {
        Refusal::AnotherHistory => describe_both_lineages(survey).unwrap_or_default(),
        Refusal::Behind => {
            let Some((answer, ahead)) = survey.ahead() else {
                return String::new();
            };
            let own = facts.copy.as_ref().map_or(0, |copy| copy.longest().index);
            let advice = match ahead.is_running && !ahead.may_vote {
                true => "it has lost its files, so do not stop it; run `quoratectl doctor`",
                false => "set --survivor to that member",
            };
            format!(
                "refusing --survivor: the member at {} has more data than this one (entry {} versus {own}); {advice}",
                answer.urls.join(","),
                ahead.end()
            )
        }
        Refusal::NoRoom => format!(
            "not enough free space to keep the old database as member/{REPLACED_FILE}, and it may have data that the cluster lacks; \
             enlarge the disk"
        ),
        Refusal::Lost => format!(
            "{} (it can never vote under its old ID again, as recorded in member/{})",
            facts.loss.as_deref().unwrap_or_default(),
            notes::LOST
        ),
        Refusal::Unmounted => format!(
            "the data directory is empty, and {} is in /etc/fstab but is not mounted; mount it",
            flags.missing_volume.clone().unwrap_or_default().display()
        ),
        Refusal::Unfinished => format!(
            "refusing to bootstrap an empty cluster: {} shows that a restore, a salvage or a rejoin is unfinished; repeat it (for \
             `snapshot restore`, first remove the data directory)",
            facts.unfinished.clone().unwrap_or_default().display()
        ),
        Refusal::Barred => match survey.missing_volume() {
            Some(volume) if flags.missing_volume.is_some() => format!(
                "this member cannot rejoin: {} is in /etc/fstab but is not mounted; mount it",
                volume.display()
            ),
            Some(volume) => format!(
                "this member cannot rejoin: it last ran on a volume at {}, where nothing is mounted now; mount it, or continue without \
                 it by `quoratectl member replace`",
                volume.display()
            ),
            None => format!(
                "this member cannot rejoin: it has lost its WAL too often within a day; fix its disk, then remove member/{}",
                notes::REPAIRS
            ),
        },
        Refusal::NotListed => "this member cannot rejoin: its cluster has no member with its peer URLs; compare \
            --initial-advertise-peer-urls with `quoratectl member list`"
            .to_owned(),
        Refusal::Unconfirmed => "with --rejoin, an empty member that lists only itself cannot tell a new cluster from one that it cannot \
            reach. If its cluster exists, replace --initial-cluster with --join. To bootstrap a new cluster, start once without --rejoin"
            .to_owned(),
        Refusal::NoShadow if facts.content == Content::Empty => "a shadow must be a new single-member cluster; remove \
            --initial-cluster and --initial-cluster-state"
            .to_owned(),
        Refusal::NoShadow => "refusing --shadow-of: the data directory belongs to an ordinary member; give the shadow its own empty \
            --data-dir and --wal-dir"
            .to_owned(),
        Refusal::Shadow if facts.shadow.record.is_none() => format!(
            "member/{} is damaged; if this member was promoted, remove that file and --shadow-of; otherwise start it on an empty \
             data directory",
            notes::SHADOW
        ),
        Refusal::Shadow => "this member is a shadow and needs --shadow-of until it is promoted; set the flag, even if the source \
            cluster is gone"
            .to_owned(),
        Refusal::InvalidFlags => String::new(),
    }
}

/// Describes this member's lineage and its cluster's, with the flags that keep either one. Returns `None` if they do
/// not conflict.
fn describe_both_lineages(survey: Survey<'_>) -> Option<String> {
    let copy = survey.facts.copy.as_ref()?;
    let (answer, rival) = survey.rival()?;
    let own = &LineageSummary {
        history: copy.longest().clone(),
        ..copy.summary.clone()
    };
    let own_id = format!("{:016x}", copy.id_against(&rival.history));
    let name = &survey.flags.name;
    let set_aside_flag = match rival.history.parting_from(&own.history) {
        Some(branch) => format!(" --set-aside={:016x}", branch.id),
        None => String::new(),
    };
    Some(format!(
        "this member holds another history than its cluster {:x}; its files are unchanged. Here, {}. At {}, {}. Choose the lineage \
         to keep; the other one's files are moved aside. To keep the cluster's data, start this member with \
         `--set-aside={own_id}`; unless the others have --rejoin, first run `quoratectl member remove {:x}`. To keep this member's \
         data, stop the others, and start all members with `--survivor={name}:{own_id}{set_aside_flag}`",
        own.cluster_id,
        own.describe(&rival.history),
        answer.urls.join(","),
        rival.describe(&own.history),
        own.member_id,
    ))
}
