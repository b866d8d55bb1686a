//! The arguments with which `history` and `undo` select keys.

use quorate_insight::pattern::Pattern;
use quorate_insight::selection::Selection;
use quorate_kubernetes::{Container, Registry};

use crate::cli::flags::Flags;
use crate::failure::{Failure, Outcome};
use crate::shared::flags::{CRD, ETCD_PREFIX, NAMESPACE};

/// Returns the keys of the API server that `--etcd-prefix` names.
pub(crate) fn registry(flags: &Flags) -> Registry {
    Registry::new(&flags.get(&ETCD_PREFIX))
}

/// Returns the selection of `--namespace` or `--crd`, if one is given. It must be the only selection.
pub(crate) fn container(flags: &Flags, has_other: bool) -> Outcome<Option<Selection>> {
    // Several names are refused below, because no name has a comma.
    let names = |flag| flags.get::<Vec<_>>(flag).join(",");
    let container = match (flags.is_given(&NAMESPACE), flags.is_given(&CRD)) {
        (false, false) => return Ok(None),
        (true, false) if !has_other => Container::Namespace(names(&NAMESPACE)),
        (false, true) if !has_other => Container::Definition(names(&CRD)),
        _ => {
            return Err(Failure::bad_args(
                "specify only one of a key, --namespace and --crd",
            ));
        }
    };
    let (flag, name) = (container.kind(), container.name());
    let problem = format!("--{flag} needs one name as kubectl shows it, not {name:?}");
    let container = container.valid().ok_or(Failure::bad_args(problem))?;
    Ok(Some(Selection::Container(registry(flags), container)))
}

/// Reads an argument as a pattern, if it has a `*`. Callers prefer keys that really have this character.
pub(crate) fn pattern(argument: &[u8]) -> Option<Selection> {
    let text = str::from_utf8(argument).ok()?;
    let is_pattern = text.contains('*');
    is_pattern.then(|| Selection::Pattern(Pattern::parse(text)))
}
