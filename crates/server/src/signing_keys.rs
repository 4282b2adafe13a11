//! Loads the keys that sign OAuth tokens (`sasl.oauthbearer.jwks.endpoint.url`), and reloads them
//! periodically because identity providers rotate their keys.

use std::{sync::Arc, time::Duration};

use ottla_config::{BrokerConfig, JwksSource, Location};
use ottla_router::SigningKeys;
use ottla_sasl_providers::signing_keys;
use ottla_security_core::sasl::KeySets;
use ottla_service::Task;
use ottla_types::millis;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tracing::{info, warn};

/// Interval at which files are read again.
const FILE_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum time between two reloads that are triggered by tokens with unknown keys. Otherwise, clients with
/// invalid tokens could flood the identity provider with requests.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// A JWKS document and its reload schedule.
struct JwksDocument {
    source: JwksSource,
    /// Time of the last attempt to read it.
    last_attempt: Instant,
    /// Time of the next attempt.
    due: Instant,
    failures: u32,
    /// The error of the last attempt, kept so that it is logged only once.
    problem: Option<String>,
}

impl JwksDocument {
    fn new(source: &JwksSource) -> Self {
        let now = Instant::now();
        Self { source: source.clone(), last_attempt: now, due: now, failures: 0, problem: None }
    }

    /// Reads the document and schedules the next reload. After an error, the old keys stay in use.
    async fn load(&mut self, keys: &mut KeySets) {
        let url = &self.source.url;
        let loaded = signing_keys(&self.source).await;
        self.last_attempt = Instant::now();
        self.failures = if loaded.is_ok() { 0 } else { self.failures.saturating_add(1) };
        self.due = self.last_attempt + self.reload_delay();
        match loaded {
            Ok(set) => {
                self.problem = None;
                if keys.get(url).is_none_or(|known| **known != set) {
                    info!("Loaded the keys that sign OAuth tokens from {url}");
                    keys.insert(url.clone(), Arc::new(set));
                }
            }
            Err(problem) => {
                if self.problem.as_ref() != Some(&problem) {
                    warn!(
                        "The keys that sign OAuth tokens cannot be loaded from {url}, so clients may be refused: {problem}"
                    );
                }
                self.problem = Some(problem);
            }
        }
    }

    /// Returns the time until the next attempt.
    fn reload_delay(&self) -> Duration {
        match (self.failures, &self.source.location) {
            (0, Location::File(_)) => FILE_INTERVAL,
            (0, Location::Web(_)) => millis(self.source.refresh_ms.max(100)),
            (failures, _) => self.source.backoff.wait(failures - 1),
        }
    }
}

/// Loads the keys, and follows their changes until `configs` is closed. Returns after the first attempt.
pub(crate) async fn follow(mut configs: watch::Receiver<Arc<BrokerConfig>>, keys: Arc<SigningKeys>) {
    let mut documents = Vec::new();
    update(&mut documents, &configs.borrow_and_update());
    load(&mut documents, &keys).await;
    Task::start("oauth-keys", async move {
        loop {
            let due = documents.iter().map(|document| document.due).min();
            tokio::select! {
                changed = configs.changed() => match changed {
                    Ok(()) => update(&mut documents, &configs.borrow_and_update()),
                    Err(_) => return,
                },
                () = keys.refresh_requested() => documents.iter_mut().for_each(|document| {
                    document.due = document.due.min(document.last_attempt + MIN_INTERVAL);
                }),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
            load(&mut documents, &keys).await;
        }
    })
    .detach();
}

/// Adds and removes documents to match the configuration.
fn update(documents: &mut Vec<JwksDocument>, config: &BrokerConfig) {
    let rules = config.sasl.listeners.values().flat_map(|listener| &listener.mechanisms);
    let sources = rules.filter_map(|rules| rules.bearer.as_ref()?.keys.as_ref());
    let mut distinct_sources: Vec<&JwksSource> = Vec::new();
    // Listeners with the same URL have the same keys.
    for source in sources {
        if distinct_sources.iter().all(|known| known.url != source.url) {
            distinct_sources.push(source);
        }
    }
    documents.retain(|document| distinct_sources.contains(&&document.source));
    for source in distinct_sources {
        if documents.iter().all(|document| document.source != *source) {
            documents.push(JwksDocument::new(source));
        }
    }
}

/// Loads the documents that are due.
async fn load(documents: &mut [JwksDocument], keys: &SigningKeys) {
    let mut sets = KeySets::clone(&keys.load());
    sets.retain(|url, _| documents.iter().any(|document| document.source.url == *url));
    for document in documents.iter_mut().filter(|document| document.due <= Instant::now()) {
        document.load(&mut sets).await;
    }
    if sets != *keys.load() {
        keys.store(sets);
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::{SaslConfig, SaslListener, SaslMechanism, SaslMechanismConfig, TokenValidationConfig};

    use super::*;

    fn config(url: &str) -> BrokerConfig {
        let source = JwksSource {
            url: format!("file://{url}"),
            location: Location::File(url.into()),
            tls: Default::default(),
            refresh_ms: 3_600_000,
            backoff: ottla_types::Backoff::from_millis(100, 10_000),
        };
        let bearer =
            Some(Arc::new(TokenValidationConfig { keys: Some(source), ..TokenValidationConfig::default() }));
        let mechanism = SaslMechanism::OauthBearer;
        let users = Default::default();
        let rules = SaslMechanismConfig { mechanism, users, max_reauth_ms: 0, bearer, kerberos: None };
        let listener = Arc::new(SaslListener { mechanisms: vec![rules], max_receive_bytes: 1 });
        let listeners = [("A".to_owned(), listener.clone()), ("B".to_owned(), listener)].into();
        BrokerConfig { sasl: SaslConfig { listeners, ..SaslConfig::default() }, ..BrokerConfig::default() }
    }

    fn write(path: &std::path::Path, id: &str) {
        let key = format!(r#"{{"keys":[{{"kty":"RSA","kid":"{id}","n":"AQAB","e":"AQAB"}}]}}"#);
        std::fs::write(path, key).expect("written");
    }

    #[tokio::test(start_paused = true)]
    async fn follows_changes_of_files_and_settings() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let first = home.path().join("first");
        let second = home.path().join("second");
        write(&first, "a");
        write(&second, "b");
        let name = |path: &std::path::Path| path.to_string_lossy().into_owned();
        let (configs, follower) = watch::channel(Arc::new(config(&name(&first))));
        let keys = Arc::new(SigningKeys::default());
        follow(follower, keys.clone()).await;
        let old = keys.load();
        assert_eq!(old.len(), 1);

        write(&first, "c");
        while *keys.load() == *old {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        configs.send_replace(Arc::new(config(&name(&second))));
        while !keys.load().contains_key(&format!("file://{}", name(&second))) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(keys.load().len(), 1, "keys of removed providers do not count");
    }

    #[tokio::test(start_paused = true)]
    async fn keeps_old_keys_and_waits_longer_after_errors() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let file = home.path().join("keys");
        write(&file, "a");
        let mut documents = Vec::new();
        let keys = SigningKeys::default();
        update(&mut documents, &config(&file.to_string_lossy()));
        load(&mut documents, &keys).await;
        let loaded = keys.load();
        std::fs::remove_file(&file).expect("removed");
        let mut waits = Vec::new();
        for _ in 0..9 {
            tokio::time::sleep_until(documents[0].due).await;
            load(&mut documents, &keys).await;
            waits.push(documents[0].reload_delay().as_millis());
        }
        assert_eq!(waits, [100, 200, 400, 800, 1600, 3200, 6400, 10_000, 10_000]);
        assert_eq!((loaded.len(), keys.load()), (1, loaded));
    }
}
