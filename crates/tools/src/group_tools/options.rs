//! Command line options shared by the group tools.

use crate::options::{Opt, flag, optional, value};

pub(crate) const BY_DURATION: Opt =
    value("by-duration", "PnDTnHnMnS", "With --reset-offsets: to the first record since this long ago.");
pub(crate) const DRY_RUN: Opt = flag("dry-run", "With --reset-offsets: only shows the new offsets.");
pub(crate) const EXECUTE: Opt = flag("execute", "With --reset-offsets: commits the new offsets.");
pub(crate) const EXPORT: Opt =
    flag("export", "With --reset-offsets: prints the new offsets as a file for --from-file.");
pub(crate) const FROM_FILE: Opt =
    value("from-file", "FILE", "With --reset-offsets: to the offsets in the file: topic,partition,offset.");
pub(crate) const SHIFT_BY: Opt =
    value("shift-by", "N", "With --reset-offsets: forward by N records, or back if N is negative.");
pub(crate) const STATE: Opt = optional(
    "state",
    "STATE,...",
    "With --describe or --list: shows the state. With a value, lists only groups in these states.",
);
pub(crate) const TIMEOUT: Opt =
    value("timeout", "MS", "Timeout for a request, in milliseconds. The default is 30000.");
pub(crate) const TO_CURRENT: Opt = flag("to-current", "With --reset-offsets: to the committed offsets.");
pub(crate) const TO_DATETIME: Opt =
    value("to-datetime", "TIME", "With --reset-offsets: to the first record since 2026-01-31T00:00:00.000.");
pub(crate) const TO_EARLIEST: Opt = flag("to-earliest", "With --reset-offsets: to the first record.");
pub(crate) const TO_LATEST: Opt = flag("to-latest", "With --reset-offsets: to the end.");
pub(crate) const TO_OFFSET: Opt = value("to-offset", "OFFSET", "With --reset-offsets: to this offset.");
