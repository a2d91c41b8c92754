//! Decodes the output of a launcher that runs activations concurrently. `launchers/concurrent.js` is the encoder.
//!
//! A frame is [`MARKER`], an activation ID, the payload's length in four hexadecimal digits, and the payload. It fits
//! in one atomic pipe write, so the untagged output of other processes can appear only between frames.

use memchr::memmem;
use protocol::ActivationId;

const MARKER: &[u8] = b"\x1ewhisp:";
const ID_DIGITS: usize = 32;
const HEADER_SIZE: usize = MARKER.len() + ID_DIGITS + 4;
/// `PIPE_BUF`.
const MAX_FRAME_SIZE: usize = 4096;

/// Splits one output stream into frames and untagged bytes.
#[derive(Debug, Default)]
pub(super) struct FrameDecoder {
    /// The start of what may be a frame. Shorter than [`MAX_FRAME_SIZE`].
    incomplete: Vec<u8>,
}

impl FrameDecoder {
    /// Passes each payload in `bytes` to `emit` with its activation, and untagged bytes without one.
    pub fn decode(&mut self, bytes: &[u8], mut emit: impl FnMut(Option<ActivationId>, &[u8])) {
        self.incomplete.extend_from_slice(bytes);
        let mut rest = self.incomplete.as_slice();
        loop {
            let start = memmem::find(rest, MARKER).unwrap_or_else(|| rest.len() - partial_marker(rest));
            if start > 0 {
                emit(None, &rest[..start]);
                rest = &rest[start..];
            }
            let Some(header) = rest.first_chunk() else { break };
            let (id, payload) = match parse_header(header) {
                Some((id, length)) => (Some(id), HEADER_SIZE..HEADER_SIZE + length),
                None => (None, 0..MARKER.len()),
            };
            let end = payload.end;
            let Some(payload) = rest.get(payload) else { break };
            emit(id, payload);
            rest = &rest[end..];
        }
        let consumed = self.incomplete.len() - rest.len();
        self.incomplete.drain(..consumed);
    }
}

/// The length of the start of [`MARKER`] that `bytes` ends with.
fn partial_marker(bytes: &[u8]) -> usize {
    (1..MARKER.len()).find(|&length| bytes.ends_with(&MARKER[..length])).unwrap_or(0)
}

/// The activation and the payload's length. `None` if the marker was ordinary output.
fn parse_header(header: &[u8; HEADER_SIZE]) -> Option<(ActivationId, usize)> {
    let (id, length) = str::from_utf8(&header[MARKER.len()..]).ok()?.split_at_checked(ID_DIGITS)?;
    let length = usize::from_str_radix(length, 16).ok().filter(|length| HEADER_SIZE + length <= MAX_FRAME_SIZE)?;
    Some((id.parse().ok()?, length))
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use super::*;

    pub fn frame(id: ActivationId, payload: &str) -> String {
        format!("\x1ewhisp:{id}{:04x}{payload}", payload.len())
    }

    #[test]
    fn output_is_attributed_however_it_is_split_into_reads() {
        let (a, b) = (ActivationId::from_bytes([0xaa; 16]), ActivationId::from_bytes([0xbb; 16]));
        let nested = frame(a, "quoted");
        let not_frames = format!("\x1ewhisp:{} \x1ewhisp:{a}ffff \x1ewh\n", "é".repeat(20));
        let output = [&frame(a, "one "), "raw ", &frame(b, &nested), &not_frames, &frame(a, "two\n")].concat();
        let expected = BTreeMap::from([
            (None, format!("raw {not_frames}").into_bytes()),
            (Some(a), b"one two\n".to_vec()),
            (Some(b), nested.into_bytes()),
        ]);
        for size in 1..=output.len() {
            let (mut decoder, mut decoded) = (FrameDecoder::default(), BTreeMap::<_, Vec<u8>>::new());
            for read in output.as_bytes().chunks(size) {
                decoder.decode(read, |id, bytes| decoded.entry(id).or_default().extend(bytes));
            }
            assert_eq!(decoded, expected, "reads of {size} bytes");
        }
    }
}
