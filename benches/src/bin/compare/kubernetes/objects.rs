//! Keys and values that are like those of Kubernetes.
use quorate_integration_tests::Random;

/// Number of resources. An API server has a connection and a watch stream for each. Those beyond [`BUSY_RESOURCES`] never change.
///
/// Source: the watch streams of kube-apiserver 1.34.3 with its default flags.
pub(crate) const RESOURCE_COUNT: usize = 56;
pub(crate) const LEASES: usize = 0;
pub(crate) const EVENTS: usize = 1;
pub(crate) const PODS: usize = 2;
/// Names of the first resources. Objects are spread over those from [`PODS`] on.
const BUSY_RESOURCES: [&str; 8] = [
    "leases",
    "events",
    "pods",
    "replicasets",
    "deployments",
    "configmaps",
    "secrets",
    "endpointslices",
];
const NAMESPACES: u64 = 50;
const TEXT_BYTES: usize = 4 << 20;
const SIZES: std::ops::Range<u64> = 2_000..20_000;

const WORDS: [&str; 16] = [
    r#""f:metadata":{"f:labels":{".":{},"f:app":{}},"#,
    r#""f:spec":{"f:containers":{"f:image":{},"f:imagePullPolicy":{},"#,
    r#""f:lastProbeTime":{},"f:lastTransitionTime":{},"f:status":{},"#,
    "app.kubernetes.io/name",
    "kube-controller-manager",
    "/var/run/secrets/kubernetes.io/serviceaccount",
    "/dev/termination-log",
    "node.kubernetes.io/not-ready",
    "registry.example.com/team/",
    "IfNotPresent",
    "ContainersReady",
    "default-scheduler",
    "ClusterFirst",
    "NoExecute",
    "FieldsV1",
    "requests",
];

/// Source of values.
pub(crate) struct Objects {
    /// Field names between random ids. gzip shrinks 10 kB of it to about a quarter, as it does a pod.
    text: Vec<u8>,
    /// True if most objects are near the lower limit, with 3 kB on average. Otherwise the average is 11 kB.
    are_mostly_small: bool,
}

impl Objects {
    pub(crate) fn new(are_mostly_small: bool) -> Self {
        let mut random = Random::new(1);
        let mut text = Vec::new();
        while text.len() < TEXT_BYTES {
            let number = random.number();
            text.extend(WORDS[(number % 16) as usize].as_bytes());
            if (number >> 8).is_multiple_of(2) {
                text.extend(format!("{:012x}", number >> 16).as_bytes());
            }
        }
        Self {
            text,
            are_mostly_small,
        }
    }

    /// Returns the size of an object.
    pub(crate) fn size(&self, number: u64) -> usize {
        let is_small = self.are_mostly_small && !number.is_multiple_of(17);
        let range = if is_small { SIZES.start..3_000 } else { SIZES };
        usize::try_from(range.start + number * 7_919 % (range.end - range.start)).unwrap_or(0)
    }

    /// Returns a value that begins with the time at which it is sent.
    pub(crate) fn value(&self, number: u64, bytes: usize, sent_us: u64) -> Vec<u8> {
        let start = usize::try_from(number * 104_729 % (TEXT_BYTES - bytes) as u64).unwrap_or(0);
        [&sent_us.to_be_bytes(), &self.text[start + 8..start + bytes]].concat()
    }
}

/// Returns the time at which a value was sent.
pub(crate) fn sent_us(value: &[u8]) -> Option<u64> {
    value.first_chunk().copied().map(u64::from_be_bytes)
}

fn name_of(resource: usize) -> String {
    match BUSY_RESOURCES.get(resource) {
        Some(name) => (*name).to_owned(),
        None => format!("resource-{resource}"),
    }
}

pub(crate) fn key(resource: usize, number: u64) -> Vec<u8> {
    let resource = name_of(resource);
    format!(
        "/registry/{resource}/namespace-{}/name-{number:08}",
        number % NAMESPACES
    )
    .into_bytes()
}

/// Returns the resource of an object.
pub(crate) fn resource_of(number: u64) -> usize {
    PODS + (number % 6) as usize
}

pub(crate) fn object_key(number: u64) -> Vec<u8> {
    key(resource_of(number), number)
}

/// Returns the first key of a resource, and the first one after it.
pub(crate) fn range_of(resource: usize) -> (Vec<u8>, Vec<u8>) {
    let resource = name_of(resource);
    (
        format!("/registry/{resource}/").into(),
        format!("/registry/{resource}0").into(),
    )
}
