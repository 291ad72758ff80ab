//! What the tests of the front-end's crates share: a mock HTTPS server, captured logs, and checks of configuration
//! files.

pub mod https;
pub mod log;
pub mod settings;
