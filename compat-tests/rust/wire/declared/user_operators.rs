//! Replays the requests by which Strimzi's and Redpanda's operators reconcile a user. Each is sent twice.

use kafka_protocol::error::ResponseError as E;

use super::*;
use crate::harness::Broker;

const ANY: i8 = 1;
const USER: &str = "CN=My-User";

#[test]
fn an_operators_acls_credentials_and_quotas_read_back_as_declared() {
    let settings = ["authorizer.class.name=StandardAuthorizer", "super.users=User:ANONYMOUS"];
    let Some(broker) = Broker::own(&settings) else { return };
    let client = &mut broker.connect();
    acls(client);
    credentials(client);
    quotas(client);
}

fn acls(client: &mut Client) {
    // The resource's type, name and pattern, the host, the operation and the permission, in sorted order.
    let declared = [
        (2, "*", 3, "10.0.0.1", 4, 2),
        (2, "orders", 3, "*", 2, 3),
        (2, "orders", 3, "*", 3, 3),
        (3, "Team-", 4, "0:0:0:0:0:0:0:1", 3, 3),
        (4, "kafka-cluster", 3, "*", 12, 3),
        (5, "tx", 4, "*", 8, 3),
    ];
    let principal = text(&format!("User:{USER}"));
    let creations = declared.map(|(kind, name, pattern, host, operation, permission)| {
        let acl = m::create_acls_request::AclCreation::default().with_principal(principal.clone());
        let acl = acl.with_resource_type(kind).with_resource_name(text(name)).with_resource_pattern_type(pattern);
        acl.with_host(text(host)).with_operation(operation).with_permission_type(permission)
    });
    let all = m::DescribeAclsRequest::default().with_resource_type_filter(ANY).with_pattern_type_filter(ANY);
    let all = all.with_resource_name_filter(None).with_host_filter(None).with_operation(ANY).with_permission_type(ANY);
    // Strimzi lists all ACLs, and Redpanda's operator those of one principal.
    for filter in [None, Some(principal.clone())] {
        let created = client.ask(&m::CreateAclsRequest::default().with_creations(creations.to_vec()), 3).unwrap();
        assert!(created.results.iter().all(|it| it.error_code == 0), "{created:?}");
        let resources = client.ask(&all.clone().with_principal_filter(filter), 3).unwrap().resources;
        let mut listed = Vec::new();
        for (of, acl) in resources.iter().flat_map(|of| of.acls.iter().map(move |acl| (of, acl))) {
            assert_eq!(acl.principal, principal);
            let (name, host) = (&*of.resource_name, &*acl.host);
            listed.push((of.resource_type, name, of.pattern_type, host, acl.operation, acl.permission_type));
        }
        listed.sort_unstable();
        assert_eq!(listed, declared);
    }
    let own = m::delete_acls_request::DeleteAclsFilter::default().with_principal_filter(Some(principal));
    let own = own.with_resource_type_filter(ANY).with_pattern_type_filter(ANY).with_resource_name_filter(None);
    let own = own.with_host_filter(None).with_operation(ANY).with_permission_type(ANY);
    let request = m::DeleteAclsRequest::default().with_filters(vec![own]);
    for count in [declared.len(), 0] {
        let deleted = client.ask(&request, 3).unwrap().filter_results.remove(0);
        assert_eq!((deleted.error_code, deleted.matching_acls.len()), (0, count));
    }
}

fn credentials(client: &mut Client) {
    use m::alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
    const SHA_512: i8 = 2;
    let new = ScramCredentialUpsertion::default().with_name(text(USER)).with_mechanism(SHA_512).with_iterations(4096);
    let new = new.with_salt(vec![1; 26].into()).with_salted_password(vec![2; 64].into());
    let old = ScramCredentialDeletion::default().with_name(text(USER)).with_mechanism(SHA_512);
    let upsert = m::AlterUserScramCredentialsRequest::default().with_upsertions(vec![new]);
    let delete = m::AlterUserScramCredentialsRequest::default().with_deletions(vec![old]);
    let named = vec![m::describe_user_scram_credentials_request::UserName::default().with_name(text(USER))];
    let (kept, missing) = (Some((SHA_512, 4096)), E::ResourceNotFound.code());
    for (request, code, expected) in
        [(&upsert, 0, kept), (&upsert, 0, kept), (&delete, 0, None), (&delete, missing, None)]
    {
        assert_eq!(client.ask(request, 0).unwrap().results[0].error_code, code);
        for users in [None, Some(named.clone())] {
            let request = m::DescribeUserScramCredentialsRequest::default().with_users(users);
            let results = client.ask(&request, 0).unwrap().results;
            assert!(results.iter().all(|it| (&*it.user, it.error_code) == (USER, expected.map_or(missing, |_| 0))));
            let listed = results.iter().flat_map(|it| &it.credential_infos).map(|it| (it.mechanism, it.iterations));
            assert!(listed.eq(expected), "{results:?}");
        }
    }
}

/// Strimzi names all four quotas, and removes those that its resource lacks.
fn quotas(client: &mut Client) {
    use m::alter_client_quotas_request::{EntityData, EntryData, OpData};
    let keys = ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"];
    let (some, others) = ([Some(1_048_576.0), None, Some(55.0), Some(0.1)], [None, Some(2e9), None, None]);
    for rates in [some, some, others, [None; 4], [None; 4]] {
        let ops = keys.into_iter().zip(rates).map(|(key, rate)| {
            OpData::default().with_key(text(key)).with_value(rate.unwrap_or_default()).with_remove(rate.is_none())
        });
        let user = EntityData::default().with_entity_type(text("user")).with_entity_name(Some(text(USER)));
        let entry = EntryData::default().with_entity(vec![user]).with_ops(ops.collect());
        let altered = client.ask(&m::AlterClientQuotasRequest::default().with_entries(vec![entry]), 1).unwrap();
        assert_eq!(altered.entries[0].error_code, 0);
        let entries = client.ask(&m::DescribeClientQuotasRequest::default(), 1).unwrap().entries.unwrap();
        assert!(entries.iter().all(|it| it.entity[0].entity_name == Some(text(USER)) && !it.values.is_empty()));
        let rate = |key: &str| Some(entries.first()?.values.iter().find(|it| &*it.key == key)?.value);
        assert_eq!(keys.map(rate), rates);
    }
}
