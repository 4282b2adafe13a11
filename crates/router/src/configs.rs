//! The configuration that a node changes by itself: its own values, and the levels of its loggers.

pub(crate) mod direct;
pub(crate) mod loggers;
pub(crate) mod own_config;
