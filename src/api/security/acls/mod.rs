//! DescribeAcls (key 29), CreateAcls (30) and DeleteAcls (31), versions 1–3.
//!
//! With an authorizer, `bindings` serves them. Otherwise they return SECURITY_DISABLED, as in Kafka. Tools expect
//! that code and carry on without ACLs, but fail if the API is missing. Examples are MirrorMaker 2, which asks every
//! ten minutes, and tools that manage a cluster from configuration files.

mod bindings;

pub(crate) use bindings::parse;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::{
    ApiKey, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::api::errors::told;
use crate::api::{Call, Malformed, Reply};

const MESSAGE: StrBytes = StrBytes::from_static_str("No Authorizer is configured.");

/// Answers DescribeAcls.
///
/// # Errors
/// If the request cannot be decoded.
pub fn describe(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DescribeAclsRequest = call.decode("DescribeAcls")?;
    if call.api.rules().policy.is_some() {
        return Ok(bindings::describe(&call, request));
    }
    let response = DescribeAclsResponse::default()
        .with_error_code(told(E::SecurityDisabled, ApiKey::DescribeAcls))
        .with_error_message(Some(MESSAGE));
    Ok(Reply::now(&response, call.version))
}

/// Answers CreateAcls.
///
/// # Errors
/// If the request cannot be decoded.
pub fn create(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: CreateAclsRequest = call.decode("CreateAcls")?;
    if call.api.rules().policy.is_some() {
        return Ok(bindings::create(&call, &request));
    }
    let refused = |_| {
        AclCreationResult::default()
            .with_error_code(told(E::SecurityDisabled, ApiKey::CreateAcls))
            .with_error_message(Some(MESSAGE))
    };
    let results = request.creations.iter().map(refused).collect();
    Ok(Reply::now(&CreateAclsResponse::default().with_results(results), call.version))
}

/// Answers DeleteAcls.
///
/// # Errors
/// If the request cannot be decoded.
pub fn delete(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DeleteAclsRequest = call.decode("DeleteAcls")?;
    if call.api.rules().policy.is_some() {
        return Ok(bindings::delete(&call, &request));
    }
    let refused = |_| {
        DeleteAclsFilterResult::default()
            .with_error_code(told(E::SecurityDisabled, ApiKey::DeleteAcls))
            .with_error_message(Some(MESSAGE))
    };
    let results = request.filters.iter().map(refused).collect();
    Ok(Reply::now(&DeleteAclsResponse::default().with_filter_results(results), call.version))
}
