//! The requests this client sends, each with its answer and with the newest version whose fields the client fills in.
//!
//! A newer codec brings newer versions, which may want other fields. Such a version is spoken only after its line here
//! has changed.
//!
//! `EndTxn` 5, `Produce` 12 and `TxnOffsetCommit` 5 are for clusters with `transaction.version` 2. The producer asks for
//! them itself ([`Connection::feature`](crate::Connection::feature)).

use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message};

/// A request that this client can send.
pub trait Api: Message + Encodable + HeaderVersion {
    /// What Kafka calls the request.
    const KEY: ApiKey;
    /// The newest version whose fields the client fills in.
    const NEWEST: i16;
    /// Its answer.
    type Response: Decodable + HeaderVersion;
}

macro_rules! apis {
    ($($key:ident: $request:ty => $response:ty, $newest:literal;)*) => {
        /// Every kind of request that this client can send.
        #[cfg(test)]
        pub(crate) const ALL: &[ApiKey] = &[$(ApiKey::$key),*];

        $(impl Api for $request {
            const KEY: ApiKey = ApiKey::$key;
            const NEWEST: i16 = $newest;
            type Response = $response;
        })*
    };
}

apis! {
    AddOffsetsToTxn: AddOffsetsToTxnRequest => AddOffsetsToTxnResponse, 4;
    // Later ones are for brokers.
    AddPartitionsToTxn: AddPartitionsToTxnRequest => AddPartitionsToTxnResponse, 3;
    ApiVersions: ApiVersionsRequest => ApiVersionsResponse, 3;
    CreateTopics: CreateTopicsRequest => CreateTopicsResponse, 7;
    // Later ones name topics in another field.
    DeleteTopics: DeleteTopicsRequest => DeleteTopicsResponse, 5;
    DescribeConfigs: DescribeConfigsRequest => DescribeConfigsResponse, 4;
    DescribeProducers: DescribeProducersRequest => DescribeProducersResponse, 0;
    DescribeTransactions: DescribeTransactionsRequest => DescribeTransactionsResponse, 0;
    EndTxn: EndTxnRequest => EndTxnResponse, 4;
    // Later ones are for replicas, and for clusters that keep old records elsewhere.
    Fetch: FetchRequest => FetchResponse, 13;
    // Later ones ask for several keys at once.
    FindCoordinator: FindCoordinatorRequest => FindCoordinatorResponse, 3;
    InitProducerId: InitProducerIdRequest => InitProducerIdResponse, 5;
    ListOffsets: ListOffsetsRequest => ListOffsetsResponse, 7;
    ListTransactions: ListTransactionsRequest => ListTransactionsResponse, 0;
    Metadata: MetadataRequest => MetadataResponse, 12;
    OffsetCommit: OffsetCommitRequest => OffsetCommitResponse, 8;
    // Later ones ask for several groups at once.
    OffsetFetch: OffsetFetchRequest => OffsetFetchResponse, 7;
    Produce: ProduceRequest => ProduceResponse, 11;
    SaslAuthenticate: SaslAuthenticateRequest => SaslAuthenticateResponse, 2;
    SaslHandshake: SaslHandshakeRequest => SaslHandshakeResponse, 1;
    TxnOffsetCommit: TxnOffsetCommitRequest => TxnOffsetCommitResponse, 4;
    WriteTxnMarkers: WriteTxnMarkersRequest => WriteTxnMarkersResponse, 1;
}
