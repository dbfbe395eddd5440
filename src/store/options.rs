//! What an operator says about a store: where it is, and where its credentials come from.

use std::fmt;
use std::path::PathBuf;

/// The options of [`Store`](super::Store). A folder needs only `url`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreOptions {
    /// `file:///dir`, a plain path, `s3://bucket/prefix`, `gs://bucket/prefix` or `az://container/prefix`.
    pub url: String,
    /// The bucket's region. The default is `AWS_REGION`, then `AWS_DEFAULT_REGION`, then `us-east-1`.
    pub region: Option<String>,
    /// `http(s)://host:port` of the server. The default is that of the URL's cloud.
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
    /// The storage account of an Azure container. The default is `AZURE_STORAGE_ACCOUNT`.
    pub azure_account: Option<String>,
}

/// The kind of server that a URL's scheme names. `Display` writes that scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    /// Amazon S3, or another server with its interface.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

impl Cloud {
    /// Returns the cloud of a URL, or `None` for a folder.
    pub fn of(url: &str) -> Option<Self> {
        let (scheme, _) = url.split_once(':')?;
        [Self::S3, Self::Google, Self::Azure].into_iter().find(|cloud| cloud.to_string().eq_ignore_ascii_case(scheme))
    }
}

impl fmt::Display for Cloud {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        })
    }
}

/// Where an S3 request names the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrlStyle {
    /// `https://host/bucket/key`
    Path,
    /// `https://bucket.host/key`
    VirtualHost,
}

/// A source of credentials. If it has none, no other source is tried.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Credentials {
    /// No source, which is an error for a bucket.
    #[default]
    None,
    /// An access key of S3, or an HMAC key of Google.
    Keys {
        /// The access key's id.
        id: String,
        /// The secret key.
        secret: String,
    },
    /// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and, if it is set, `AWS_SESSION_TOKEN`. For Azure,
    /// `AZURE_STORAGE_KEY`.
    Environment,
    /// The role of the EC2 instance, by IMDSv2.
    InstanceMetadata,
    /// The role `AWS_ROLE_ARN`, which STS grants for the token in `AWS_WEB_IDENTITY_TOKEN_FILE`.
    WebIdentity,
    /// The role of an ECS task or of EKS Pod Identity, by the `AWS_CONTAINER_` variables.
    Container,
    /// The service account of a machine or pod on Google Cloud.
    GoogleMetadata,
    /// The key of an Azure storage account, in Base64.
    SharedKey(String),
    /// A managed identity of the Azure machine.
    AzureManagedIdentity {
        /// Which one, unless it is the machine's default.
        client_id: Option<String>,
    },
    /// The identity `AZURE_CLIENT_ID`, which Microsoft Entra grants for the token in `AZURE_FEDERATED_TOKEN_FILE`.
    AzureWorkloadIdentity,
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
            Self::GoogleMetadata => "GoogleMetadata",
            Self::SharedKey(_) => "SharedKey(..)",
            Self::AzureManagedIdentity { .. } => "AzureManagedIdentity",
            Self::AzureWorkloadIdentity => "AzureWorkloadIdentity",
        })
    }
}
