//! An empty crate whose manifest makes all cargo commands share one build.
//!
//! Cargo enables only the features that the selected packages need, and compiles a crate again for each set of features below it.
//! This package enables their union. It is a default member of the workspace, and a dev-dependency of the other packages, so
//! programs that depend on those do not get it. `cargo xtask features` names the features that it lacks.
