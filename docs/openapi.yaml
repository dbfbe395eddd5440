openapi: 3.1.0
info:
  title: Katomic's HTTP listener
  version: "1"
  description: >-
    Atomic writes to several topics and groups. docs/http.md and docs/reference/http.md explain their rules and
    limits.
    The same port serves Redpanda's routes for topics and consumers, which docs/http-proxy.md describes.
  license: {name: Apache-2.0, identifier: Apache-2.0}
servers:
  - url: http://127.0.0.1:8082
security: [{}, {password: []}, {token: []}]
paths:
  /v1/atomic:
    post:
      operationId: writeAtomically
      summary: Write records, commit offsets and settle jobs as one entry, if all conditions hold
      parameters:
        - name: Idempotency-Key
          in: header
          description: Makes the request safe to repeat. It has 1 to 255 visible ASCII characters, with or without quotes.
          schema: {type: string, pattern: '^([!-~]{1,255}|"[!-~]{1,255}")$'}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Request"}
            example:
              records: [{topic: orders, key: "17", value_json: {total: 250}}]
              offsets: [{group: shop, topic: orders, partition: 0, offset: 42}]
      responses:
        "200":
          description: Everything was written, now or by an earlier request with this key and body.
          headers:
            Idempotent-Replayed:
              description: Present if an earlier request was written.
              schema: {type: string, const: "true"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Written"}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Refused"}
        "403": {$ref: "#/components/responses/Refused"}
        "404": {$ref: "#/components/responses/Refused"}
        "408": {$ref: "#/components/responses/Refused"}
        "409":
          description: >-
            A condition does not hold, or a record of `acks` is not open (CONDITION_FAILED); an epoch is old, or its
            group is not atomic (STALE_EPOCH); the group of an offset without `expected` has members; or a topic is a mirror.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Conflict"}
        "413": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "422": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504":
          description: The request may have been written. Repeat it with the same key; one with `acks` needs none.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
  /v1/groups/{group}/offsets:
    get:
      operationId: listOffsets
      summary: List a group's committed offsets
      parameters:
        - {name: group, in: path, required: true, schema: {type: string, minLength: 1}, example: shop}
      responses:
        "200":
          description: The offsets for the topics that the user may describe. An unknown group has none.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Offsets"}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Refused"}
        "403": {$ref: "#/components/responses/Refused"}
        "404": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/queues/{group}:
    get:
      operationId: readEpoch
      summary: Read a group's epoch, before creating the share consumer
      parameters:
        - {name: group, in: path, required: true, schema: {type: string, minLength: 1}, example: shop}
      responses:
        "200":
          description: The group is a share group, or has settings.
          content:
            application/json:
              schema:
                type: object
                required: [epoch, atomic]
                properties:
                  epoch: {type: string}
                  atomic: {type: boolean, description: "Whether the group takes `acks`. If it does not, do not poll it."}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Refused"}
        "403": {$ref: "#/components/responses/Refused"}
        "404": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /status/ready:
    get:
      operationId: isReady
      summary: Check that the node has caught up and knows a leader
      security: []
      responses:
        "200":
          description: It serves requests.
          content:
            application/json:
              schema: {type: object, required: [status], properties: {status: {const: ready}}}
        "503": {$ref: "#/components/responses/Unavailable"}
components:
  securitySchemes:
    password: {type: http, scheme: basic}
    token: {type: http, scheme: bearer}
  responses:
    Refused:
      description: Nothing was written. The message names the field or the record.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    Unavailable:
      description: Nothing was written, and a later request may succeed.
      headers:
        Retry-After: {required: true, description: Seconds to wait., schema: {type: integer}}
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
  schemas:
    Topic: {type: string, examples: [orders]}
    Partition: {type: integer, format: int32, minimum: 0, maximum: 2147483647}
    Position: {type: integer, format: int64, minimum: 0, maximum: 9223372036854775807}
    Text: {type: [string, "null"], description: UTF-8 text.}
    Base64: {type: [string, "null"], contentEncoding: base64, description: "Bytes, in place of the text."}
    Json: {description: "Any JSON value, in place of the text. It is stored exactly as it was sent."}
    Request:
      type: object
      description: It needs a record, an offset or an acknowledgement.
      additionalProperties: false
      properties:
        records: {type: [array, "null"], maxItems: 10000, items: {$ref: "#/components/schemas/Record"}}
        offsets: {type: [array, "null"], maxItems: 1000, items: {$ref: "#/components/schemas/Offset"}}
        conditions: {type: [array, "null"], maxItems: 1000, items: {$ref: "#/components/schemas/Condition"}}
        acks: {type: [array, "null"], maxItems: 1000, items: {$ref: "#/components/schemas/Ack"}}
    Record:
      type: object
      description: The key and the value have at most one form each. Without any they are null.
      required: [topic]
      additionalProperties: false
      properties:
        topic: {$ref: "#/components/schemas/Topic"}
        partition:
          description: By default the key's hash chooses it, as in the Java client.
          oneOf: [{$ref: "#/components/schemas/Partition"}, {type: "null"}]
        timestamp:
          description: Milliseconds since 1970. By default it is the leader's time.
          oneOf: [{$ref: "#/components/schemas/Position"}, {type: "null"}]
        key: {$ref: "#/components/schemas/Text"}
        key_base64: {$ref: "#/components/schemas/Base64"}
        key_json: {$ref: "#/components/schemas/Json"}
        value: {$ref: "#/components/schemas/Text"}
        value_base64: {$ref: "#/components/schemas/Base64"}
        value_json: {$ref: "#/components/schemas/Json"}
        headers: {type: [array, "null"], items: {$ref: "#/components/schemas/Header"}}
    Header:
      type: object
      required: [name]
      additionalProperties: false
      properties:
        name: {type: string}
        value: {$ref: "#/components/schemas/Text"}
        value_base64: {$ref: "#/components/schemas/Base64"}
        value_json: {$ref: "#/components/schemas/Json"}
    Offset:
      type: object
      required: [group, topic, partition, offset]
      additionalProperties: false
      properties:
        group: {type: string, minLength: 1}
        topic: {$ref: "#/components/schemas/Topic"}
        partition: {$ref: "#/components/schemas/Partition"}
        offset: {$ref: "#/components/schemas/Position"}
        metadata: {type: [string, "null"]}
        expected:
          description: The offset that must be committed now, or -1 for none. Without it the group must have no members.
          type: [integer, "null"]
          format: int64
          minimum: -1
          maximum: 9223372036854775807
    Condition:
      type: object
      description: The partition must end at this offset before the request.
      required: [topic, partition, end_offset]
      additionalProperties: false
      properties:
        topic: {$ref: "#/components/schemas/Topic"}
        partition: {$ref: "#/components/schemas/Partition"}
        end_offset: {$ref: "#/components/schemas/Position"}
    Ack:
      type: object
      description: Settles an open record of a group with katomic.share.acks=atomic. See docs/queues.md.
      required: [group, epoch, topic, partition, offset]
      additionalProperties: false
      properties:
        group: {type: string, minLength: 1}
        epoch: {type: string, description: "As /v1/queues/{group} returned it."}
        topic: {$ref: "#/components/schemas/Topic"}
        partition: {$ref: "#/components/schemas/Partition"}
        offset: {$ref: "#/components/schemas/Position"}
    Written:
      type: object
      required: [log_index, records]
      properties:
        log_index: {type: integer, format: int64, description: The index of the entry in the Raft log.}
        records:
          type: array
          description: In request order.
          items:
            type: object
            required: [topic, partition, offset]
            properties:
              topic: {$ref: "#/components/schemas/Topic"}
              partition: {$ref: "#/components/schemas/Partition"}
              offset: {type: integer, format: int64, minimum: -1}
              duplicate: {const: true, description: A deduplicated topic has dropped the record. Its offset is -1.}
    Offsets:
      type: object
      required: [offsets]
      properties:
        offsets:
          type: array
          items:
            type: object
            required: [topic, partition, offset, metadata]
            properties:
              topic: {$ref: "#/components/schemas/Topic"}
              partition: {$ref: "#/components/schemas/Partition"}
              offset: {type: integer, format: int64}
              metadata: {type: string}
    Error:
      type: object
      required: [error_code, error, message]
      properties:
        error_code: {type: integer, description: The HTTP status.}
        error: {type: string, description: "Kafka's name for the error, where it has one.", examples: [INVALID_REQUEST]}
        message: {type: string}
    Failed:
      type: array
      description: The items of the request that do not hold, each with the actual offset.
      items: {type: object, required: [topic, partition, actual], properties: {actual: {type: integer, format: int64}}}
    Conflict:
      allOf: [{$ref: "#/components/schemas/Error"}]
      properties:
        conditions: {$ref: "#/components/schemas/Failed"}
        offsets: {$ref: "#/components/schemas/Failed"}
        acks: {type: array, description: Those whose records are not open., items: {$ref: "#/components/schemas/Ack"}}
