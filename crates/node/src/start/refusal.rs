//! The words with which a start is refused.
use quorate_core::HistorySummary;

use super::Refusal;
use super::survey::Survey;
use crate::data_dir::{Content, REPLACED_FILE, notes};

/// Returns the text of a refusal. That of invalid flags is the caller's.
pub(super) fn describe(refusal: Refusal, survey: Survey<'_>, is_first: bool) -> String {
    let Survey { flags, facts, .. } = survey;
    match refusal {
        Refusal::AnotherHistory => describe_both_histories(survey, is_first).unwrap_or_default(),
        Refusal::Behind => {
            let ahead = survey.ahead();
            let (urls, index) = ahead.map_or_else(Default::default, |(a, s)| (a.urls.join(","), s.history.index));
            let own = facts.copy.as_ref().map_or(0, |copy| copy.longest().index);
            format!(
                "refusing --survivor: the member at {urls} has more data than this one, up to entry {index} against {own}; name that \
                 member, or stop it to go on without its data"
            )
        }
        Refusal::NoRoom => format!(
            "this member must give up its copy, which may have data that the cluster lacks, and the disk has no room to keep it as \
             member/{REPLACED_FILE} beside a new one; enlarge the disk, or move the directory to a safe place"
        ),
        Refusal::Lost => format!(
            "{}; it never votes again under its id, and needs --rejoin or `member replace`. If most members have lost data, use \
             --survivor; if the cluster was founded anew on purpose, remove member/{}",
            facts.loss.as_deref().unwrap_or_default(),
            notes::LOST
        ),
        Refusal::Barred => match &flags.missing_volume {
            Some(volume) => format!(
                "this member cannot rejoin: {} is in /etc/fstab, and is not mounted",
                volume.display()
            ),
            None => format!(
                "this member cannot rejoin: it has lost its log too often within a day; check its disk, and remove member/{}",
                notes::REPAIRS
            ),
        },
        Refusal::NotListed => "this member cannot rejoin: its cluster has no member with its peer URLs; compare with `member \
                               list`, or empty its directories and use --join"
            .to_owned(),
        Refusal::NoShadow if facts.content == Content::Empty => "a shadow is a new cluster of one; let --initial-cluster name only \
            this member with its peer URLs, or remove that flag and --initial-cluster-state"
            .to_owned(),
        Refusal::NoShadow => "refusing --shadow-of: the directory has the data of an ordinary member; give the shadow a --data-dir \
            and a --wal-dir of its own, which must be empty"
            .to_owned(),
        Refusal::Shadow if facts.shadow.record.is_none() => format!(
            "member/{} is damaged. If this member was promoted, remove that file and --shadow-of; otherwise begin with an empty directory",
            notes::SHADOW
        ),
        Refusal::Shadow => "this member is a shadow, and needs --shadow-of, also if its source is gone; `quoratectl shadow promote` \
            then makes it an ordinary member"
            .to_owned(),
        Refusal::InvalidFlags => String::new(),
    }
}

fn describe_both_histories(survey: Survey<'_>, is_first: bool) -> Option<String> {
    let (copy, (answer, rival)) = (survey.facts.copy.as_ref()?, survey.rival(is_first)?);
    let own = &HistorySummary {
        history: copy.longest().clone(),
        ..copy.summary.clone()
    };
    let own_id = format!("{:016x}", copy.id_against(&rival.history));
    let (name, others) = (&survey.flags.name, rival.history.parting_from(&own.history));
    let others = others.map_or_else(String::new, |part| format!(" --set-aside={:016x}", part.id));
    Some(format!(
        "this member holds another history than its cluster {:x}, and keeps its files. Here, {}. At {}, {}. To keep the \
         cluster's data, start this member with `--set-aside={own_id}`, which keeps its files too; unless the others have \
         --rejoin, first run `quoratectl member remove {:x}`. To keep this member's data, stop the others, and start all with `--survivor={name}:{own_id}{others}`",
        own.cluster_id,
        own.describe(&rival.history),
        answer.urls.join(","),
        rival.describe(&own.history),
        own.member_id,
    ))
}
