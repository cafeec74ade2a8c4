//! What operators run and watch.

pub mod alerts;
pub mod doctor;
pub mod doctor_safety;
pub mod encryption;
pub mod hostile;
pub mod native;
pub mod openapi;
pub mod packages;
pub mod playground;
pub mod refusals;
pub mod rotation;
pub mod throttle;
pub mod verify;
