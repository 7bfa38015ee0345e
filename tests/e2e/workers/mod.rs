//! Worker streams, and `corndogs work`.

pub mod delivery_memory;
pub mod protocol;
pub mod stream_shares;
pub mod streams;
pub mod work;
