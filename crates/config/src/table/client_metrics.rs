//! Client metrics subscriptions (KIP-714).
//!
//! One entry per key: status, name, type, default, valid values, importance, when the value can change. The
//! description follows.

use super::keys;

keys! { CLIENT_METRICS: ClientMetrics;
    done "interval.ms": Int = "300000", Any, Medium, Dynamic;
        "Interval at which matching clients push their metrics."
    done "match": List = "", Any, Medium, Dynamic;
        "Conditions that select the clients to which the subscription applies."
    done "metrics": List = "", Any, Medium, Dynamic;
        "Prefixes of the metrics that are pushed."
}
