//! The reasons why a repair cannot be planned.

use crate::dlq::UnexpectedReply;

/// Why [`Repair::plan`](super::Repair::plan) rejects a repair. The text is shown to the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum PlanError {
    #[error("there is no setting {0:?}")]
    UnknownSetting(String),
    #[error("{name}: expected {expected}")]
    InvalidValue { name: &'static str, expected: &'static str },
    #[error("key-field needs ack-wait, or a dead worker would block its key for ever")]
    KeyFieldWithoutAckWait,
    /// An option has no effect without another one, which the policy does not have.
    #[error("{name} needs {needed}")]
    NeedsSetting { name: &'static str, needed: &'static str },
    #[error("an entry needs at least one FIELD=VALUE")]
    NoFields,
    /// The reply that describes the current state could not be parsed.
    #[error("{0}")]
    State(UnexpectedReply),
}
