//! The lifecycle of an override, from being set to expiring or being cleared.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::RuntimeOverride;

/// An override's transition to a new stage.
#[derive(Clone, Debug, PartialEq)]
pub struct OverrideEvent {
    pub runtime: Arc<RuntimeOverride>,
    pub stage: OverrideStage,
}

/// The stages of an override.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OverrideStage {
    /// The override will start later.
    Scheduled,
    /// The override is now in effect.
    #[serde(rename = "given")]
    Active,
    /// The override will expire soon.
    #[serde(rename = "ending")]
    Expiring,
    Expired,
    /// An operator cleared the override or replaced it with one for the same target, or its machine is gone.
    Cleared,
}

impl OverrideStage {
    pub fn as_str(self) -> &'static str {
        match self {
            OverrideStage::Scheduled => "scheduled",
            OverrideStage::Active => "given",
            OverrideStage::Expiring => "ending",
            OverrideStage::Expired => "expired",
            OverrideStage::Cleared => "cleared",
        }
    }
}
