//! The gRPC codec: tonic's encoding, with small buffers. A stream keeps its buffers until it closes, and thousands of
//! agents and routers each have a stream that is mostly idle. A buffer grows when a large message needs it.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec as TonicCodec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// A stream's initial buffer size in each direction: enough for a report or desired state, and 1/8 of tonic's default.
const BUFFER_BYTES: usize = 1 << 10;
/// How many bytes of messages are batched before they are sent. This is tonic's default.
const TOGETHER_BYTES_MAX: usize = 32 << 10;

/// The codec that the generated gRPC code uses.
#[derive(Clone, Debug)]
pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

fn settings() -> BufferSettings {
    BufferSettings::new(BUFFER_BYTES, TOGETHER_BYTES_MAX)
}

impl<T, U> TonicCodec for Codec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(settings())
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(settings())
    }
}
