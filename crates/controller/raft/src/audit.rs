//! Writes the audit log: the decisions of this member, once they are committed.

use ottla_state_machine::AuditLine;
use tracing::Level;

/// Logger of the audit log.
pub const AUDIT_LOGGER: &str = "ottla.audit";

/// Logs one line. The message repeats the structured fields, which are meant for programs that read JSON
/// logs.
pub(crate) fn write(line: &AuditLine) {
    // The level of an event must be a constant.
    macro_rules! at {
        ($level:expr) => {
            tracing::event!(
                target: AUDIT_LOGGER,
                $level,
                event = line.event,
                count = line.count,
                reason = line.reason.as_str(),
                principal = line.principal.as_str(),
                address = line.address.as_deref(),
                client_id = line.client_id.as_deref(),
                through = line.through.as_deref(),
                "{}",
                line.message
            )
        };
    }
    if line.is_warning {
        at!(Level::WARN);
    } else {
        at!(Level::INFO);
    }
}
