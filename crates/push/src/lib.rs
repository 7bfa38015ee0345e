//! Delivers tasks to an HTTP endpoint, for `corndogs work --post` and notifications: one signed request for each attempt,
//! whose response determines the outcome. [`Download`] uses the same connections to fetch a document.

mod download;
mod endpoint;
mod headers;
mod pool;
mod response;
mod signature;
mod url;

pub use download::Download;
pub use endpoint::{Endpoint, EndpointSettings};
pub use headers::Header;
pub use response::{Delivery, MAX_BODY_BYTES};
pub use url::EndpointUrl;
