//! Configuration changes that a node validates or applies itself: its broker settings and its log levels.

pub(crate) mod broker_config;
pub(crate) mod direct;
pub(crate) mod loggers;
