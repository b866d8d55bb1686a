//! Runs the shell blocks of the manual as they are printed. The tests carry out the steps that a page gives in prose.

mod backups;
mod control_plane;
mod grown;
mod kubernetes;
mod moves;
mod page;
mod recover;
mod shadow;
mod site;
mod tour;
mod undo;
