//! Code that the drivers of a member share: the server, the command line and the simulator. A member calls none of it.
pub(crate) mod admission;
pub(crate) mod api_handles;
pub(crate) mod applier;
pub(crate) mod comparison;
pub(crate) mod corruption_check;
pub(crate) mod image;
pub(crate) mod lag_watchdog;
pub(crate) mod replacement;
pub(crate) mod size_text;
pub(crate) mod state_check;
