//! The metrics of the console.

use ottla_metrics::{Counter, MetricsSource, MetricsWriter};

/// Counters of the console.
#[derive(Debug, Default)]
pub struct ConsoleCounts {
    /// Pages that were served.
    pub pages: Counter,
    /// Changes that were made.
    pub changes: Counter,
    /// Dead letters that were resent.
    pub resent: Counter,
    /// Logins with a wrong name or password.
    pub failed_logins: Counter,
    /// Requests that were rejected because of their host name, their origin, or a limit.
    pub refused: Counter,
}

impl MetricsSource for ConsoleCounts {
    fn write(&self, text: &mut MetricsWriter) {
        for (name, help, counter) in [
            ("pages", "Pages that the console has served", &self.pages),
            ("changes", "Changes that were made in the console", &self.changes),
            ("resent_dead_letters", "Dead letters that the console has resent", &self.resent),
            ("failed_logins", "Logins to the console with a wrong name or password", &self.failed_logins),
            (
                "refused_requests",
                "Requests that the console has refused for their origin, or by a limit",
                &self.refused,
            ),
        ] {
            text.counter(&format!("ottla_console_{name}_total"), help).value(counter.get());
        }
    }
}
