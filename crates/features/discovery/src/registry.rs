//! The members that have registered for one cluster.
//!
//! Source: etcd v3.7.1 server/etcdserver/api/v3discovery/discovery.go `clusterInfo`.

use quorate_go_std::Url;

use crate::error::Error;

/// Size of a cluster, and the members that were seen so far.
#[derive(Debug)]
pub(crate) struct Registry {
    pub(crate) size: usize,
    /// Members in the order of their registration. The first `size` ones form the cluster.
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    key: String,
    /// `name=URL` for each of its URLs, separated by commas.
    urls: String,
    create_revision: i64,
}

impl Registry {
    pub(crate) fn new(size: usize) -> Self {
        Self {
            size,
            members: Vec::new(),
        }
    }

    /// Adds a member in the order of registration (`create_revision`), and keeps only the `size` oldest. `key` and
    /// `urls` are its key and value in the discovery service. The error is the log message for an invalid or duplicate
    /// member.
    pub(crate) fn add(
        &mut self,
        key: &str,
        urls: &str,
        create_revision: i64,
    ) -> Result<(), &'static str> {
        if !urls.contains('=') {
            return Err("invalid peer info returned from discovery service");
        }
        if self.members.iter().any(|member| member.key == key) {
            return Err("found duplicate peer from discovery service");
        }
        let at = self
            .members
            .partition_point(|member| member.create_revision <= create_revision);
        self.members.insert(
            at,
            Member {
                key: key.to_owned(),
                urls: urls.to_owned(),
                create_revision,
            },
        );
        self.members.truncate(self.size);
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.len() >= self.size
    }

    /// Returns true if the cluster is complete without the member that has this key.
    pub(crate) fn is_full_without(&self, key: &str) -> bool {
        self.is_complete() && self.members.iter().all(|member| member.key != key)
    }

    /// Returns the members in the format of `--initial-cluster`. Fails if one has an invalid URL.
    pub(crate) fn initial_cluster(&self) -> Result<String, Error> {
        let members: Vec<&str> = self
            .members
            .iter()
            .map(|member| member.urls.as_str())
            .collect();
        let cluster = members.join(",");
        for pair in cluster.split(',').filter(|pair| !pair.is_empty()) {
            let url = pair.split_once('=').map_or("", |(_, url)| url);
            Url::parse_for_member(url).map_err(|_| Error::InvalidUrl)?;
        }
        Ok(cluster)
    }
}
