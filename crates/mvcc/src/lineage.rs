//! Tells whether two states of a key can be of one history.
use quorate_proto::mvccpb::KeyValue;

/// Returns true if one history can have both states of a key: `old` at `revision`, and `later` at that revision or a later one.
/// `old` is `None` if the key did not exist then.
#[must_use]
pub fn can_follow(old: Option<&KeyValue>, revision: i64, later: &KeyValue) -> bool {
    if later.mod_revision <= revision {
        // The key has not changed since `revision`, so both states must be the same.
        return old == Some(later);
    }
    if later.create_revision > revision {
        // The key was created after `revision`, so `old`, if any, may have been deleted in between.
        return true;
    }
    // The key existed at `revision` already. Each revision since then has put it at most once.
    let Some(old) = old else {
        return false;
    };
    let puts = later.version.saturating_sub(old.version);
    let puts_max = later.mod_revision.saturating_sub(revision);
    old.create_revision == later.create_revision && (1..=puts_max).contains(&puts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_follows_only_by_puts_that_fit_between_the_revisions() {
        let kv = |(create_revision, mod_revision, version)| KeyValue {
            create_revision,
            mod_revision,
            version,
            ..KeyValue::default()
        };
        for (old, later, follows) in [
            (Some((2, 5, 3)), (2, 5, 3), true),
            (Some((2, 5, 3)), (2, 6, 4), false),
            (None, (2, 5, 3), false),
            (None, (2, 11, 3), false),
            (None, (11, 11, 1), true),
            (Some((2, 5, 3)), (11, 12, 2), true),
            (Some((2, 5, 3)), (2, 12, 5), true),
            (Some((2, 5, 3)), (2, 12, 6), false),
            (Some((2, 5, 3)), (2, 12, 3), false),
            (Some((2, 5, 3)), (3, 12, 4), false),
        ] {
            let found = can_follow(old.map(kv).as_ref(), 10, &kv(later));
            assert_eq!(found, follows, "{old:?} {later:?}");
        }
    }
}
