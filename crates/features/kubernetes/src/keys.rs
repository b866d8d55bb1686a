//! The keys under which the API server stores its objects.
//!
//! **Shape**: `PREFIX/RESOURCE/NAME`, or `PREFIX/RESOURCE/NAMESPACE/NAME`. `RESOURCE` has two segments for custom resources, whose
//! first one is a group with a dot, and for `services/specs` and `services/endpoints`.

pub(crate) const NAMESPACES: &str = "namespaces";
pub(crate) const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions";
pub(crate) const SERVICES: &str = "services/specs";
const EVENTS: &str = "events";
/// A namespace that each API server creates, and that nobody can delete.
const PERMANENT_NAMESPACE: &str = "kube-system";
/// Longest name of a container.
const NAME_BYTES_MAX: usize = 253;
/// Most segments of an object's key after the prefix.
const OBJECT_SEGMENTS_MAX: usize = 4;

/// The keys of one API server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Registry {
    /// **Invariant:** it begins and ends with a slash.
    prefix: String,
}

/// The parts of an object's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectKey<'a> {
    /// Its resource, such as `pods` or `example.com/widgets`.
    pub resource: &'a str,
    /// Its namespace, if it is in one.
    pub namespace: Option<&'a str>,
    /// Its name.
    pub name: &'a str,
}

/// An object whose deletion makes Kubernetes delete all that it contains.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Container {
    /// The namespace with this name.
    Namespace(String),
    /// The definition of a custom resource, whose name is `PLURAL.GROUP`.
    Definition(String),
}

impl Default for Registry {
    fn default() -> Self {
        Self::new("/registry")
    }
}

impl Registry {
    /// Creates the registry of an API server with this `--etcd-prefix`.
    pub fn new(prefix: &str) -> Self {
        let prefix = match prefix.trim_matches('/') {
            "" => "/".to_owned(),
            inner => format!("/{inner}/"),
        };
        Self { prefix }
    }

    /// Finds the registry that has a key, if there is one. `exists` tells whether the store has another key.
    pub fn of_key(key: &[u8], exists: impl Fn(&[u8]) -> bool) -> Option<Self> {
        let path = str::from_utf8(key)
            .ok()
            .filter(|path| path.starts_with('/'))?;
        // Commands name the prefix.
        let is_printable = |prefix: &&str| prefix.bytes().all(|byte| byte.is_ascii_graphic());
        let slashes = path.rmatch_indices('/').take(OBJECT_SEGMENTS_MAX).skip(1);
        let prefixes = slashes.map(|(slash, _)| &path[..=slash]);
        let permanent = Container::Namespace(PERMANENT_NAMESPACE.to_owned());
        prefixes
            .filter(is_printable)
            .map(Self::new)
            .find(|registry| exists(registry.key_of(&permanent).as_bytes()))
    }

    /// Returns the prefix of all its keys.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the prefix of the keys of a resource.
    pub fn prefix_of(&self, resource: &str) -> String {
        format!("{}{resource}/", self.prefix)
    }

    /// Splits a key. Returns `None` if it is not that of an object.
    pub fn parse<'a>(&self, key: &'a [u8]) -> Option<ObjectKey<'a>> {
        let path = str::from_utf8(key).ok()?.strip_prefix(&self.prefix)?;
        let (first, rest) = path.split_once('/')?;
        let (resource, rest) = match first.contains('.') || first == "services" {
            true => path.split_at(first.len() + 1 + rest.find('/')?),
            false => path.split_at(first.len()),
        };
        let (namespace, name) = match rest[1..].split_once('/') {
            Some((namespace, name)) => (Some(namespace), name),
            None => (None, &rest[1..]),
        };
        Some(ObjectKey {
            resource,
            namespace,
            name,
        })
    }

    /// Returns the key of the container's own object.
    pub fn key_of(&self, container: &Container) -> String {
        match container {
            Container::Namespace(name) => self.prefix_of(NAMESPACES) + name,
            Container::Definition(name) => self.prefix_of(DEFINITIONS) + name,
        }
    }

    /// Returns true for the key of a container, and for those of its objects. Events do not count.
    pub fn is_in(&self, container: &Container, key: &[u8]) -> bool {
        let Some(object) = self.parse(key).filter(|object| !object.is_event()) else {
            return false;
        };
        let outer = match container {
            Container::Namespace(_) => object.namespace(),
            Container::Definition(_) => object.definition(),
        };
        outer.or(object.as_container()).as_ref() == Some(container)
    }

    /// Returns a key after `key`, such that no key between the two is in the container.
    pub fn skip_to(&self, container: &Container, key: &[u8]) -> Vec<u8> {
        let next = [key, b"\0"].concat();
        let Some(object) = self.parse(key).filter(|_| !self.is_in(container, key)) else {
            return next;
        };
        let resource = self.prefix_of(object.resource);
        let mut candidates = vec![self.key_of(container)];
        if let Container::Namespace(name) = container {
            candidates.push(format!("{resource}{name}/"));
        }
        // The digit follows the slash, so this is the end of the resource.
        candidates.push(format!("{}{}0", self.prefix, object.resource));
        let candidates = candidates.into_iter().map(String::into_bytes);
        let later = candidates.filter(|candidate| **candidate > *key);
        later.min().unwrap_or(next)
    }
}

/// Returns true for a key that ends with `RESOURCE/NAMESPACE/NAME` of a workload. Controllers derive all of its status.
pub fn is_workload(key: &[u8]) -> bool {
    let resource = key.rsplit(|byte| *byte == b'/').nth(2);
    matches!(
        resource,
        Some(b"cronjobs" | b"daemonsets" | b"deployments" | b"statefulsets")
    )
}

impl ObjectKey<'_> {
    /// Returns true for an Event. These expire, and nothing depends on them.
    pub fn is_event(&self) -> bool {
        self.resource == EVENTS
    }

    /// Returns the container that this object is.
    pub fn as_container(&self) -> Option<Container> {
        match (self.resource, self.namespace) {
            (NAMESPACES, None) => Container::Namespace(self.name.to_owned()).valid(),
            (DEFINITIONS, None) => Container::Definition(self.name.to_owned()).valid(),
            _ => None,
        }
    }

    /// Returns its namespace.
    pub fn namespace(&self) -> Option<Container> {
        Container::Namespace(self.namespace?.to_owned()).valid()
    }

    /// Returns its definition, if it is a custom resource.
    pub fn definition(&self) -> Option<Container> {
        let (group, plural) = self.resource.split_once('/')?;
        let built_in = ["services", "apiextensions.k8s.io", "apiregistration.k8s.io"];
        if built_in.contains(&group) {
            return None;
        }
        Container::Definition(format!("{plural}.{group}")).valid()
    }
}

impl Container {
    /// Returns it if Kubernetes allows its name. Any other name could forge the command in which it is printed.
    pub fn valid(self) -> Option<Self> {
        let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
        let name = self.name();
        ((1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)).then_some(self)
    }

    /// Returns its name.
    pub fn name(&self) -> &str {
        match self {
            Self::Namespace(name) | Self::Definition(name) => name,
        }
    }

    /// Returns the word by which kubectl knows its kind.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Namespace(_) => "namespace",
            Self::Definition(_) => "crd",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys in their order. Those of the namespace `shop` have an `n`, and those of the definition of widgets a `d`.
    const KEYS: [(&str, &str); 16] = [
        (
            "d",
            "apiextensions.k8s.io/customresourcedefinitions/widgets.a.io",
        ),
        ("", "clusterroles/shop"),
        ("", "events/shop/e"),
        ("", "health"),
        ("", "namespaces/a"),
        ("n", "namespaces/shop"),
        ("", "namespaces/shop2"),
        ("", "pods/a/shop"),
        ("", "pods/shop-2/p"),
        ("n", "pods/shop/p"),
        ("n", "pods/shop/q"),
        ("", "pods/z/p"),
        ("n", "services/specs/shop/s"),
        ("", "z.io/shop/cluster-wide"),
        ("d", "a.io/widgets/other/w"),
        ("nd", "a.io/widgets/shop/w"),
    ];

    #[test]
    fn skipping_misses_no_key_of_a_container() {
        let registry = Registry::new("k8s/");
        let mut keys = KEYS.map(|(marks, path)| (format!("/k8s/{path}").into_bytes(), marks));
        keys.sort();
        for (mark, container) in [
            ('n', Container::Namespace("shop".to_owned())),
            ('d', Container::Definition("widgets.a.io".to_owned())),
        ] {
            for (key, marks) in &keys {
                assert_eq!(registry.is_in(&container, key), marks.contains(mark));
                let next = registry.skip_to(&container, key);
                assert!(next > *key);
                let mut skipped = keys
                    .iter()
                    .filter(|(other, _)| key < other && *other < next);
                assert!(!skipped.any(|(_, marks)| marks.contains(mark)));
            }
        }
    }

    #[test]
    fn registry_of_a_key_is_found_by_its_permanent_namespace() {
        let exists = |key: &[u8]| key == b"/tenants/a/namespaces/kube-system";
        let find = |key: &str| Registry::of_key(key.as_bytes(), exists);
        for path in ["namespaces/shop", "pods/shop/p", "a.io/widgets/shop/w"] {
            let found = find(&format!("/tenants/a/{path}"));
            assert_eq!(found, Some(Registry::new("/tenants/a")));
            assert_eq!(find(&format!("/tenants/b/{path}")), None);
        }
    }

    #[test]
    fn other_namespaces_are_skipped() {
        let shop = Container::Namespace("shop".to_owned());
        let skip = |key: &str| Registry::default().skip_to(&shop, key.as_bytes());
        assert_eq!(skip("/registry/pods/a/p"), b"/registry/pods/shop/");
        assert_eq!(skip("/registry/pods/t/p"), b"/registry/pods0");
    }
}
