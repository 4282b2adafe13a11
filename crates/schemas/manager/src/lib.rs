//! Driver of the schema registry: follows its topic, and serves its API over HTTP.
