//! Client quotas.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { QUOTA: Quota;
    done "consumer_byte_rate": Long = "9223372036854775807", Any, Medium, Dynamic;
        "Maximum bytes per second that a user or client fetches from a broker."
    done "controller_mutation_rate": Double = "2.147483647E9", Any, Medium, Dynamic;
        "Maximum partitions per second that a user or client creates or deletes."
    done "producer_byte_rate": Long = "9223372036854775807", Any, Medium, Dynamic;
        "Maximum bytes per second that a user or client produces to a broker."
    done "request_percentage": Double = "2.147483647E9", Any, Medium, Dynamic;
        "Maximum broker thread time that a user or client may use, as a percentage of one thread."
}
