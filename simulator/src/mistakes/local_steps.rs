//! The steps of a start that need no peer.
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_disk::{Disk, OpenMode, SimDisk, create_dir_durable};
use quorate_etcd_data::{Directories, take_over};
use quorate_node::data_dir::DataDir;
use quorate_node::start::{Decision, Now, Plan, Step};
use quorate_node::{StartError, bootstrap};
use quorate_shadow::Record;

use super::host::Host;
use super::operator::BACKUP;
use crate::node::DATA_DIR;

impl Host {
    pub(super) fn poll(&mut self, now: Now) -> (Decision, Step) {
        let mut state = std::mem::take(&mut self.state);
        let Ok::<_, Infallible>(polled) = state.poll(
            || now,
            |may_skip_wal| {
                self.fill_disk();
                let facts = self.data_dir().read(may_skip_wal).unwrap_or_default();
                Ok((self.flags.clone(), facts))
            },
        );
        self.shown = Some(state.inquiry());
        self.state = state;
        polled
    }

    /// Runs a step that needs no peer. `backup` stands for the archive, and for the source of a shadow.
    pub(super) fn write_files(
        &mut self,
        step: &Step,
        plan: Plan,
        backup: Vec<u8>,
    ) -> Result<Step, StartError> {
        let mut dir = self.data_dir();
        let disk = self.machine.disk.clone();
        let failed = |error: io::Error| StartError::Refused(error.to_string());
        match step {
            Step::FetchBackup => self.state.restore(&mut dir, |restore| {
                disk.poke(Path::new(BACKUP), backup).map_err(failed)?;
                restore.of_file(Path::new(BACKUP)).map(|()| true)
            }),
            Step::FetchSource => {
                download(&disk, &backup).map_err(failed)?;
                Ok(self
                    .state
                    .handle_source(&dir, &Record::default())
                    .unwrap_or_else(Step::Wait))
            }
            Step::Convert => self.state.convert(&mut dir, |_| {
                let options = quorate_etcd_data::Options {
                    wal: self.machine.limits.wal_options(),
                    ..quorate_etcd_data::Options::default()
                };
                let disk = Arc::new(disk) as Arc<dyn Disk>;
                let dirs = Directories::new(Path::new(DATA_DIR), None);
                let taken = take_over(&disk, &dirs, &options, &mut |_| {}, &|_, _| Ok(()));
                taken.map(drop).map_err(bootstrap::Error::TakeOver)
            }),
            _ => self.state.write(&mut dir, plan),
        }
    }

    pub(super) fn data_dir(&self) -> DataDir {
        self.machine.data_dir(self.machine.disk.clone())
    }
}

/// Writes the snapshot of a shadow's source, without a sync.
fn download(disk: &SimDisk, snapshot: &[u8]) -> io::Result<()> {
    let dir = Path::new(DATA_DIR).join("member");
    create_dir_durable(disk, &dir)?;
    let file = disk.open(&dir.join("shadow.snapshot.tmp"), OpenMode::CreateOrOpen)?;
    file.set_len(0)?;
    file.write_all_at(snapshot, 0)
}
