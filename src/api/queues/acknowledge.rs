//! ShareAcknowledge (key 79), versions 1–2. Version 2 adds the renewal of locks (KIP-1222).

use kafka_protocol::messages::{ApiKey, ShareAcknowledgeRequest};

use super::exchange::Exchange;
use crate::api::context::decided;
use crate::api::{Call, Malformed, Reply};
use crate::leader::request::queues::{CLOSES, QueueRequest, SessionRequest, ShareRequest};
use crate::types::{TopicId, TopicPartition};

/// Answers ShareAcknowledge when its entry is applied.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: ShareAcknowledgeRequest = call.decode("ShareAcknowledge")?;
    let mut exchange = Exchange::new(&call, ApiKey::ShareAcknowledge);
    let key = match exchange.session_key(request.group_id.as_ref(), request.member_id.as_ref()) {
        Ok(key) => key,
        Err(fault) => return Ok(Reply::Now(exchange.fail(fault))),
    };
    let (epoch, may_renew) = (request.share_session_epoch, request.is_renew_ack);
    call.api.log.read(|machine| {
        for (topic, part) in request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)))
        {
            let of = TopicPartition { topic: TopicId(topic.topic_id.into_bytes()), partition: part.partition_index };
            let batches = part.acknowledgement_batches.iter();
            exchange.name(
                machine,
                of,
                batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..])),
                may_renew,
            );
        }
    });
    if epoch == CLOSES {
        call.api.share_sessions.take(&key);
    }
    let session = SessionRequest { member: key.1.clone(), epoch, acks: exchange.take_acks(), fetch: None };
    let response = call.submit(QueueRequest::Group(key.0.clone(), ShareRequest::Session(session)).into());
    Ok(Reply::later(async move {
        exchange.follow(decided(response).await?, &key).await?;
        Ok(exchange.encode())
    }))
}
