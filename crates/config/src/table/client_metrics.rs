//! Client metrics subscriptions (KIP-714).
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { CLIENT_METRICS: ClientMetrics;
    done "interval.ms": Int = "300000", Any, Medium, Dynamic;
        "Interval at which matching clients push their metrics."
    done "match": List = "", Any, Medium, Dynamic;
        "Conditions that select the clients to which the subscription applies."
    done "metrics": List = "", Any, Medium, Dynamic;
        "Prefixes of the metrics that are pushed."
}
