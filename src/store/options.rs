//! What an operator says about a store: where it is, and where its credentials come from.

use std::fmt;
use std::path::PathBuf;

/// The options of [`Store`](super::Store). A folder needs only `url`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreOptions {
    /// `file:///dir`, a plain path, or `s3://bucket/prefix`.
    pub url: String,
    /// The bucket's region. The default is `AWS_REGION`, then `AWS_DEFAULT_REGION`, then `us-east-1`.
    pub region: Option<String>,
    /// `http(s)://host:port` of the S3 server. The default is AWS.
    pub endpoint: Option<String>,
    /// The default is `Path` with an endpoint or a dot in the bucket's name, and otherwise `VirtualHost`.
    pub url_style: Option<UrlStyle>,
    /// A PEM file with the authorities to trust instead of the system's.
    pub trust_file: Option<PathBuf>,
    /// The only source of credentials that is used.
    pub credentials: Credentials,
    /// The server for [`Credentials::WebIdentity`]. The default is `AWS_ENDPOINT_URL_STS`, then that of the region.
    pub sts_endpoint: Option<String>,
    /// Leaves the header `x-amz-checksum-sha256` out of writes.
    pub omits_checksum: bool,
}

/// Where an S3 request names the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrlStyle {
    /// `https://host/bucket/key`
    Path,
    /// `https://bucket.host/key`
    VirtualHost,
}

/// A source of S3 credentials. If it has none, no other source is tried.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Credentials {
    /// No source, which is an error for S3.
    #[default]
    None,
    /// An access key.
    Keys {
        /// The access key's id.
        id: String,
        /// The secret key.
        secret: String,
    },
    /// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and, if it is set, `AWS_SESSION_TOKEN`.
    Environment,
    /// The role of the EC2 instance, by IMDSv2.
    InstanceMetadata,
    /// The role `AWS_ROLE_ARN`, which STS grants for the token in `AWS_WEB_IDENTITY_TOKEN_FILE`.
    WebIdentity,
    /// The role of an ECS task or of EKS Pod Identity, by the `AWS_CONTAINER_` variables.
    Container,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::None => "None",
            Self::Keys { .. } => "Keys { .. }",
            Self::Environment => "Environment",
            Self::InstanceMetadata => "InstanceMetadata",
            Self::WebIdentity => "WebIdentity",
            Self::Container => "Container",
        })
    }
}
