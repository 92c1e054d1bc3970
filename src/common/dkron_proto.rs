//! The protobuf messages of dkron's gRPC API that both the wrapper and the sidecar use.

use prost::Message;

/// dkron's message `types.v1.Execution`: one run of a job on one node.
#[derive(Clone, Message)]
pub struct Execution {
    #[prost(string, tag = "1")]
    pub job_name: String,
    #[prost(bool, tag = "2")]
    pub success: bool,
    #[prost(bytes, tag = "3")]
    pub output: Vec<u8>,
    #[prost(string, tag = "4")]
    pub node_name: String,
    #[prost(int64, tag = "5")]
    pub group: i64,
    #[prost(uint32, tag = "6")]
    pub attempt: u32,
    #[prost(message, optional, tag = "7")]
    pub started_at: Option<Timestamp>,
    #[prost(message, optional, tag = "8")]
    pub finished_at: Option<Timestamp>,
}

/// `google.protobuf.Timestamp`. Unlike the type in `prost-types`, it can be ordered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}
