//! The integration tests of this crate. They are one program, because each program takes time to link.

mod delivery_golden;
mod delivery_limits;
mod delivery_model;
mod delivery_properties;
mod stand_ins;
