//! The frames on a shared stream, in apolo's [`codec`](crate::codec).

use serde::{Deserialize, Serialize};

use crate::ipc::{
    message::{MessageId, Receiver},
    route::ReceiverEpoch,
    wire::{Failure, Json},
};
use apolo_base::codec::{self, CodecError};
use apolo_base::model::{ShardId, UnixMillis};
use apolo_consensus::transport::FrameBatch;

const VERSION: u8 = 1;

/// Sent by the side that has opened the stream.
#[derive(Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum CallerFrame<'a> {
    #[serde(borrow)]
    Request(SharedRequest<'a>),
    /// The caller no longer waits for the answer.
    Cancel { number: u64 },
    /// These answers have arrived. The receiver can forget them.
    Confirm { numbers: Vec<u64> },
}

/// A message for one receiver.
#[derive(Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(in crate::ipc) struct SharedRequest<'a> {
    /// The request's number on this stream.
    pub(crate) number: u64,
    pub(crate) id: MessageId,
    pub(crate) receiver: Receiver,
    /// The receiver's epoch as the sender knows it.
    pub(crate) epoch: ReceiverEpoch,
    pub(crate) sender: Option<ShardId>,
    pub(crate) sent_at: UnixMillis,
    /// How long the sender waits for the answer.
    pub(crate) left_ms: u32,
    pub(crate) event: &'a str,
    #[serde(borrow)]
    pub(crate) data: Json<'a>,
}

/// Sent by the other side, in any order.
#[derive(Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum ReceiverFrame<'a> {
    Answered {
        number: u64,
        #[serde(borrow)]
        answer: Result<Json<'a>, Failure>,
    },
    /// There is currently no room for the request's data.
    Busy { number: u64 },
}

pub(super) fn push(batch: &mut FrameBatch, frame: &impl Serialize) {
    batch.push_with(|bytes| codec::append(bytes, VERSION, frame));
}

pub(super) fn decode<'a, T: Deserialize<'a>>(frame: &'a [u8]) -> Result<T, CodecError> {
    codec::decode(VERSION, frame)
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub(in crate::ipc) fn fuzz(bytes: &[u8]) {
    let _ = (decode::<CallerFrame<'_>>(bytes), decode::<ReceiverFrame<'_>>(bytes));
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use apolo_base::model::{Epoch, LogIndex};

    #[test]
    fn frames_of_version_1_are_still_read_and_written_the_same() {
        let request = SharedRequest {
            number: 300,
            id: MessageId(Uuid::from_u128(7)),
            receiver: Receiver::Shard(ShardId(300)),
            epoch: ReceiverEpoch::Shard(Epoch { generation: 1, index: LogIndex(258) }),
            sender: Some(ShardId(5)),
            sent_at: UnixMillis(300),
            left_ms: 30_000,
            event: "e",
            data: Json(b"[1]"),
        };
        let from_caller = [
            CallerFrame::Request(request),
            CallerFrame::Cancel { number: 300 },
            CallerFrame::Confirm { numbers: vec![1, 300] },
        ];
        let from_receiver = [
            ReceiverFrame::Answered { number: 300, answer: Ok(Json(b"1")) },
            ReceiverFrame::Answered { number: 1, answer: Err(Failure::Late) },
            ReceiverFrame::Busy { number: 300 },
        ];

        let mut recorded = String::new();
        let mut note = |bytes: Vec<u8>| recorded.extend([&codec::hex(&bytes), "\n"]);
        for frame in &from_caller {
            let bytes = codec::encode(VERSION, frame);
            assert_eq!(&decode::<CallerFrame<'_>>(&bytes).unwrap(), frame);
            note(bytes);
        }
        for frame in &from_receiver {
            let bytes = codec::encode(VERSION, frame);
            assert_eq!(&decode::<ReceiverFrame<'_>>(&bytes).unwrap(), frame);
            note(bytes);
        }

        assert_eq!(recorded, include_str!("../../../../tests/data/ipc/shared-stream-v1.txt"));
    }
}
