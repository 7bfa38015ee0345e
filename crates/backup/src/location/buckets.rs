//! Opens buckets of S3, Google Cloud Storage and Azure.

use corndogs_console::CommandError;
use corndogs_net::tls;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{ClientConfigKey, Error, ObjectStore, ObjectStoreScheme};
use url::Url;

use super::{BackupLocation, location_error};

/// The timeout of a request, in the format that `object_store` parses. It allows for one part on a slow connection.
const REQUEST_TIMEOUT: &str = "120s";
/// The checksum setting for object stores that don't support checksums.
const NO_CHECKSUM: &str = "none";

const S3_HINT: &str = "check that the bucket exists and that the credentials allow list, get, put and delete; credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or the instance role, the region from AWS_REGION, and a custom endpoint from AWS_ENDPOINT_URL";
const GCS_HINT: &str = "check that the bucket exists and that the credentials allow list, get, create and delete; credentials come from the file in GOOGLE_APPLICATION_CREDENTIALS (a service account key, or the file written by `gcloud auth application-default login`) or the instance role";
const AZURE_HINT: &str = "check that the container exists and that the credentials allow list, read, write and delete; credentials come from AZURE_STORAGE_ACCOUNT_NAME with AZURE_STORAGE_ACCOUNT_KEY or a managed identity";
const CHECKSUM_HINT: &str = "AWS_CHECKSUM_ALGORITHM selects the checksum: sha256, crc64nvme, or none for a server that does not support checksums";

/// Opens the bucket at a URL.
pub fn open(text: &str) -> Result<BackupLocation, CommandError> {
    let wrong = |why: &str| CommandError::Usage(format!("the backup location {why}"));
    let kinds =
        "must be a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";
    let url = Url::parse(text).map_err(|_| wrong(kinds))?;
    let (scheme, prefix) = ObjectStoreScheme::parse(&url).map_err(|_| wrong(kinds))?;
    let (opened, advice) = match scheme {
        ObjectStoreScheme::AmazonS3 => (open_s3(&url), S3_HINT),
        ObjectStoreScheme::GoogleCloudStorage => (open_gcs(&url), GCS_HINT),
        ObjectStoreScheme::MicrosoftAzure => (open_azure(&url), AZURE_HINT),
        _ => return Err(wrong(kinds)),
    };
    // The URL is shown to other users, so it must not contain credentials. In Azure URLs, the user is the container.
    let has_user = !url.username().is_empty() && scheme != ObjectStoreScheme::MicrosoftAzure;
    if has_user || url.password().is_some() || url.query().is_some() {
        return Err(wrong(&format!("must not contain credentials; {advice}")));
    }
    let name = text.trim_end_matches('/').to_owned();
    Ok(BackupLocation {
        store: opened.map_err(|error| location_error(&name, &error, advice))?,
        prefix,
        name,
        advice,
        directory: None,
    })
}

/// Returns an additional hint if the location with this `advice` is an S3 bucket and the error `said` is about
/// checksums.
pub fn checksum_hint(advice: &str, said: &str) -> Option<&'static str> {
    let said = said.to_ascii_lowercase();
    // Some servers report only that a header isn't implemented.
    let is_about_sums = said.contains("checksum") || said.contains("notimplemented");
    (advice == S3_HINT && is_about_sums).then_some(CHECKSUM_HINT)
}

/// Opens a bucket with the settings from the environment. Allows plain HTTP if an endpoint starts with `http://`.
macro_rules! open_with {
    ($builder:expr, $key:ident, $endpoints:expr, $url:expr) => {{
        let builder = $builder.with_url($url.as_str());
        let is_plain = $endpoints.iter().any(|endpoint| {
            let endpoint = builder.get_config_value(endpoint);
            endpoint.is_some_and(|url| url.starts_with("http://"))
        });
        let builder = builder.with_config($key::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT);
        let builder = match is_plain {
            true => builder.with_config($key::Client(ClientConfigKey::AllowHttp), "true"),
            false => builder,
        };
        Ok(Box::new(builder.build()?))
    }};
}

type OpenResult = Result<Box<dyn ObjectStore>, Error>;

fn open_s3(url: &Url) -> OpenResult {
    tls::install_default_provider();
    let endpoints = [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint];
    let builder = AmazonS3Builder::from_env();
    let builder = match builder.get_config_value(&AmazonS3ConfigKey::Checksum) {
        Some(sum) if sum.trim().eq_ignore_ascii_case(NO_CHECKSUM) => s3_builder_without_checksum(),
        Some(_) => builder,
        // Buckets with Object Lock reject parts without a checksum.
        None => builder.with_checksum_algorithm(Checksum::SHA256),
    };
    // Every server can delete single objects. Not all support bulk deletion, which also requires a checksum.
    let builder = builder.with_config(AmazonS3ConfigKey::DisableBulkDelete, "true");
    open_with!(builder, AmazonS3ConfigKey, endpoints, url)
}

/// Applies all settings from the environment except the checksum, because `object_store` has no value for "none".
fn s3_builder_without_checksum() -> AmazonS3Builder {
    let mut builder = AmazonS3Builder::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_str().filter(|name| name.starts_with("AWS_"));
        let key = name.and_then(|name| name.to_ascii_lowercase().parse().ok());
        if let (Some(key), Some(value)) = (key, value.to_str())
            && key != AmazonS3ConfigKey::Checksum
        {
            builder = builder.with_config(key, value);
        }
    }
    builder
}

fn open_gcs(url: &Url) -> OpenResult {
    tls::install_default_provider();
    let endpoints = [GoogleConfigKey::BaseUrl];
    // Bulk deletion uses the JSON API, which some compatible servers and proxies lack.
    let builder = GoogleCloudStorageBuilder::from_env().with_disable_bulk_delete(true);
    open_with!(builder, GoogleConfigKey, endpoints, url)
}

fn open_azure(url: &Url) -> OpenResult {
    tls::install_default_provider();
    let endpoints = [AzureConfigKey::Endpoint];
    open_with!(
        MicrosoftAzureBuilder::from_env(),
        AzureConfigKey,
        endpoints,
        url
    )
}
