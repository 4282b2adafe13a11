//! Rules of the schema registry: its state, its records and its API.
