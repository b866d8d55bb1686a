//! The command `history --manifests`: the objects that an undo would go back to, in the form that `kubectl apply` takes.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Seek as _, Write as _};

use quorate_insight::selection::Selection;
use quorate_insight::text::{escape, quote_word};
use quorate_kubernetes::{Container, Encoding, Identity, Manifest, Need, Origin, Registry};
use quorate_proto::mvccpb::KeyValue;

use super::arguments::{Keys, Wanted};
use super::earlier::Earlier;
use super::report::Report;
use crate::cli::invocation::Invocation;
use crate::commands::history::{KIND, TO_NAMESPACE};
use crate::failure::{Failure, Outcome};
use crate::shared::flags::{FROM_SNAPSHOT, ONLY_DELETED, SHOW_SECRETS};
use crate::shared::selection::registry;
use crate::spool;
use crate::terminal::{print_error, try_print};

/// A patch after which a volume binds to a new claim with the name of its old one.
const FORGET_CLAIM: &str = r#"{"spec":{"claimRef":{"uid":null}}}"#;

/// The choices of the operator.
struct Export {
    registry: Registry,
    /// Kinds or resources in lower case; all if there are none.
    kinds: Vec<String>,
    /// The namespace into which the objects move.
    namespace: Option<String>,
    shows_secrets: bool,
}

/// The result for one key.
enum Exported {
    Document(String),
    /// It is not wanted.
    Nothing,
    /// It is left out for this reason, and that is fine.
    Skipped(&'static str),
    /// It is left out for this reason, although it is wanted.
    Left(&'static str),
}

/// Prints the manifests. Fails after that if an object is missing from them.
pub(crate) async fn manifests(invocation: Invocation) -> Outcome {
    let keys = Keys::of(&invocation)?;
    let selection = keys.pattern.unwrap_or(keys.selection);
    let wanted = Wanted::of(&invocation.flags, &selection)?;
    let export = Export::of(&invocation)?;
    let ctx = invocation.connect().await?;
    let mut earlier = Earlier::open(&ctx, &selection, wanted, &Report::new(&ctx.flags)).await?;
    // kubectl creates the objects in their order, so all others wait for the namespaces and the definitions.
    let mut others = spool::new();
    let (mut written, mut left) = (0, 0);
    let mut namespaces = BTreeSet::new();
    let mut visit = |kv: KeyValue| {
        let object = export.registry.parse(&kv.key);
        let is_container = object.is_some_and(|object| object.as_container().is_some());
        match export.convert(&kv) {
            Exported::Document(text) => {
                written += 1;
                export.warn_of_volume(&kv);
                namespaces.extend(object.and_then(|object| object.namespace()));
                if export.namespace.is_some() && namespaces.len() > 1 {
                    return Err(Failure::bad_args(
                        "--to-namespace needs the objects of one namespace",
                    ));
                }
                match is_container {
                    true => try_print(text.as_bytes())?,
                    false => others.write_all(text.as_bytes()).map_err(spool::failed)?,
                }
            }
            Exported::Nothing => {}
            Exported::Skipped(why) => print_error(&format!("skip   {}: {why}", escape(&kv.key))),
            Exported::Left(why) => {
                left += 1;
                print_error(&format!("left   {}: {why}", escape(&kv.key)));
            }
        }
        Ok(())
    };
    earlier.visit_old(&ctx, &selection, &mut visit).await?;
    others.rewind().map_err(spool::failed)?;
    for line in BufReader::new(others).lines() {
        try_print((line.map_err(spool::failed)? + "\n").as_bytes())?;
    }
    match (written, left) {
        (0, 0) => Err(Failure::error(format!(
            "no such object was found in {} at revision {}",
            selection.describe(),
            earlier.old.revision()
        ))),
        (_, 0) => Ok(()),
        _ => Err(Failure::error(format!(
            "objects that are missing from the manifests: {left}"
        ))),
    }
}

/// Returns the command that writes the manifests of an undo's keys, without the flags that choose the moment.
pub(super) fn command(selection: &Selection) -> String {
    let keys = selection.arguments();
    format!("quoratectl history --manifests --show-secrets {keys}")
}

impl Export {
    fn of(invocation: &Invocation) -> Outcome<Self> {
        let flags = &invocation.flags;
        let namespace = flags
            .is_given(&TO_NAMESPACE)
            .then(|| flags.get(&TO_NAMESPACE));
        if let Some(name) = &namespace
            && Container::Namespace(name.clone()).valid().is_none()
        {
            let problem = format!("--to-namespace needs the name of a namespace, not {name:?}");
            return Err(Failure::bad_args(problem));
        }
        if flags.is_given(&FROM_SNAPSHOT) && flags.get(&ONLY_DELETED) {
            return Err(Failure::bad_args(
                "a snapshot has no deletions; leave out --only-deleted",
            ));
        }
        Ok(Self {
            registry: registry(flags),
            kinds: Vec::from_iter(flags.get(&KIND).iter().map(|kind| kind.to_lowercase())),
            namespace,
            shows_secrets: flags.get(&SHOW_SECRETS),
        })
    }

    /// Says how a claim gets its volume, which still names the UID of the old claim. A claim that moves has no volume.
    fn warn_of_volume(&self, kv: &KeyValue) {
        for need in self.registry.needs(&kv.key, &kv.value) {
            if let (Need::Volume { name, .. }, None) = (need, &self.namespace) {
                print_error(&format!(
                    "Warning: {} stays pending until its volume forgets the old claim: kubectl patch pv {} -p '{FORGET_CLAIM}'",
                    escape(&kv.key),
                    quote_word(&escape(name.as_bytes()))
                ));
            }
        }
    }

    fn convert(&self, kv: &KeyValue) -> Exported {
        let object = self.registry.parse(&kv.key);
        let Some(object) = object.filter(|_| Encoding::of(&kv.value).is_some()) else {
            return Exported::Nothing;
        };
        let manifest = Manifest::of(&kv.value);
        let kind = manifest.as_ref().map(|own| own.kind().to_lowercase());
        // The kind of an encrypted object is unknown, but its resource is nearly always the plural.
        let is_named = self.kinds.iter().any(|name| {
            let mut resource = object.resource.split('/');
            kind.as_ref() == Some(name)
                || resource.any(|part| part == name || part.strip_suffix('s') == Some(name))
        });
        let is_wanted = match self.registry.origin(&kv.key, &kv.value) {
            Origin::Data => is_named || (self.kinds.is_empty() && !object.is_event()),
            // Those without a controller appear by themselves in each namespace.
            _ => is_named && Identity::of(&kv.value).is_some_and(|own| own.has_controller),
        };
        if !is_wanted {
            return Exported::Nothing;
        }
        let Some(mut manifest) = manifest.filter(|_| Identity::of(&kv.value).is_some()) else {
            return Exported::Left(
                "it is encrypted or stored as CBOR; only an undo can bring it back",
            );
        };
        match manifest.kind() {
            "Secret" if !self.shows_secrets => return Exported::Left("add --show-secrets"),
            "Job" if !is_named => {
                return Exported::Skipped("it would run again; to get it, use --kind Job");
            }
            _ => {}
        }
        let own = object.namespace().or(object.as_container());
        match (&self.namespace, own) {
            (None, _) => {}
            (Some(new), Some(Container::Namespace(old))) => manifest.move_to(&old, new),
            (Some(_), _) => return Exported::Skipped("it is in no namespace"),
        }
        match manifest.yaml() {
            Some(text) => Exported::Document(text),
            None => Exported::Left("it is nested too deeply"),
        }
    }
}
