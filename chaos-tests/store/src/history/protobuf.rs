//! Lets serde store etcd's messages, which don't implement its traits, as their protobuf encoding.

use prost::Message;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serializer};

pub fn serialize<S: Serializer>(message: &impl Message, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(&message.encode_to_vec())
}

pub fn deserialize<'de, D: Deserializer<'de>, M: Message + Default>(deserializer: D) -> Result<M, D::Error> {
    M::decode(<&[u8]>::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// The same for a list of messages with their times of arrival.
pub mod timed {
    use prost::Message;
    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serializer};
    use std::time::Duration;

    type Timed<M> = Vec<(Duration, M)>;

    pub fn serialize<S: Serializer>(
        list: &[(Duration, impl Message)],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(list.iter().map(|(at, message)| (at, message.encode_to_vec())))
    }

    pub fn deserialize<'de, D: Deserializer<'de>, M: Message + Default>(
        deserializer: D,
    ) -> Result<Timed<M>, D::Error> {
        let decode =
            |(at, bytes): (Duration, Vec<u8>)| Ok((at, M::decode(&bytes[..]).map_err(D::Error::custom)?));
        Timed::deserialize(deserializer)?
            .into_iter()
            .map(decode)
            .collect()
    }
}
