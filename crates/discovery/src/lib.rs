//! Finds the members of a new cluster through a discovery service or DNS.
