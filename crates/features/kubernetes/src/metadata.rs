//! Makes the stored metadata of an object look as in kubectl.

use crate::node::Node;
use crate::object::View;

/// Edits the metadata of `object` as `view` says: sets `resourceVersion`, and removes `managedFields` unless they are
/// shown. Returns the manager of the newest entry of `managedFields`, if there is one.
pub(crate) fn complete(object: &mut Node, view: View) -> Option<String> {
    let Node::Map(entries) = object else {
        return None;
    };
    let (_, Node::Map(fields)) = entries.iter_mut().find(|(key, _)| key == "metadata")? else {
        return None;
    };
    if let Some(revision) = view.revision {
        // The new field is inserted at its place in the sorted fields.
        fields.retain(|(key, _)| key != "resourceVersion");
        let at = fields.partition_point(|(key, _)| **key < *"resourceVersion");
        let text = Node::Text(revision.to_string().into());
        fields.insert(at, ("resourceVersion".into(), text));
    }
    let at = fields.iter().position(|(key, _)| key == "managedFields")?;
    let Node::List(managed) = &fields[at].1 else {
        return None;
    };
    let newest = managed.iter().max_by_key(|entry| entry.text_at("time"));
    let manager = newest.and_then(|entry| Some(entry.text_at("manager")?.to_owned()));
    if !view.shows_managed_fields {
        fields.remove(at);
    }
    manager
}

#[cfg(test)]
mod tests {
    use crate::{Secrets, View, decode_as};

    #[test]
    fn managed_fields_give_way_to_their_newest_manager_and_the_revision() {
        let json = r#"{"apiVersion":"a/v1","kind":"K","metadata":{"uid":"u","managedFields":[
            {"manager":"helm","time":"2026-02-01T00:00:00Z"},{"manager":"kubelet","time":"2026-01-01T00:00:00Z"}]}}"#;
        let view = View {
            secrets: Secrets::Hide,
            nodes_max: 99,
            revision: Some(7),
            shows_managed_fields: false,
        };
        let decoded = decode_as(json.as_bytes(), view).unwrap();
        assert!(
            decoded
                .yaml
                .ends_with("metadata:\n  resourceVersion: \"7\"\n  uid: u\n")
        );
        assert_eq!(decoded.manager.unwrap(), "helm");
    }
}
