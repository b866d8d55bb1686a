//! The options that etcd lacks.
use crate::backup::BackupOptions;
use crate::error::Error;
use crate::extras::Extras;
use crate::flag_set::FlagSet;
use crate::healing::HealingOptions;
use crate::insight::InsightOptions;
use crate::limits::LimitOptions;
use crate::platform::PlatformOptions;
use crate::resource_limits::ResourceLimits;
use crate::shadow::ShadowOptions;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnOptions {
    pub(crate) resource_limits: ResourceLimits,
    pub(crate) backup: Option<BackupOptions>,
    pub(crate) healing: HealingOptions,
    pub(crate) extras: Extras,
    pub(crate) insight: InsightOptions,
    pub(crate) platform: PlatformOptions,
    pub(crate) limits: LimitOptions,
    pub(crate) shadow: Option<ShadowOptions>,
}

impl OwnOptions {
    pub(crate) fn from_flags(flags: &FlagSet) -> Result<Self, Error> {
        Ok(Self {
            resource_limits: ResourceLimits::from_flags(flags),
            backup: BackupOptions::from_flags(flags)?,
            healing: HealingOptions::from_flags(flags),
            extras: Extras::from_flags(flags),
            platform: PlatformOptions::from_flags(flags),
            insight: InsightOptions::from_flags(flags)?,
            limits: LimitOptions::from_flags(flags)?,
            shadow: ShadowOptions::from_flags(flags)?,
        })
    }
}
