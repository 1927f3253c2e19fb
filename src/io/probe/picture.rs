//! What a probe publishes: a black picture of 64 x 64 pixels in H.264 (constrained baseline), as FLV tags and as MPEG-TS.
//!
//! A second frame repeats the key frame [`SPAN_MS`] later by its timestamp, and is sent at once. MediaMTX looks for tracks in the first
//! two seconds of a stream, and takes the stream only then.

/// The timestamp of the second frame.
pub(super) const SPAN_MS: u32 = 2100;
/// The width and the height of the picture, in pixels.
pub(super) const SIDE: u8 = 64;

/// The sequence parameter set.
const SPS: &[u8] =
    b"\x67\x42\xc0\x0a\xd9\x04\x26\xc0\x44\x00\x00\x03\x00\x04\x00\x00\x03\x00\x50\x3c\x48\x99\x20";
/// The picture parameter set.
const PPS: &[u8] = b"\x68\xcb\x83\xcb\x20";
/// The key frame: one IDR slice.
const KEY_FRAME: &[u8] =
    b"\x65\x88\x84\x0e\xf2\x62\x80\x00\xbe\xfc\x9c\x9c\x9d\x75\xd7\x5d\x75\xd7\x5d\x75\xd7\x5e";
/// The second frame: one P slice that changes nothing.
const SAME_FRAME: &[u8] = b"\x41\x9a\x38\x1b\xe1\x18";
/// The access unit delimiter, with which each frame begins in MPEG-TS (H.222.0 §2.14.1).
const DELIMITER: &[u8] = b"\x09\xf0";

/// The bodies of FLV video tags (Adobe's FLV 10.1, §E.4.3.1), each with its timestamp in ms: the decoder configuration and both frames.
pub(super) fn tags() -> [(u32, Vec<u8>); 3] {
    let counted = |unit: &[u8]| [&[0, unit.len() as u8], unit].concat();
    // ISO/IEC 14496-15 §5.2.4.1: version, profile and level, lengths of four octets, one SPS, one PPS.
    let configuration =
        [&[0x17, 0, 0, 0, 0, 1], &SPS[1..4], &[0xFF, 0xE1], &counted(SPS), &[1], &counted(PPS)].concat();
    let frame = |kind: u8, unit| [&[kind, 1, 0, 0, 0, 0, 0][..], &counted(unit)].concat();
    [(0, configuration), (0, frame(0x17, KEY_FRAME)), (SPAN_MS, frame(0x27, SAME_FRAME))]
}

/// The length of a transport packet (H.222.0 §2.4.3.2).
const PACKET: usize = 188;
const PMT_PID: u16 = 0x1000;
const VIDEO_PID: u16 = 0x100;
/// The program association table after its pointer field, with its CRC: program 1 at [`PMT_PID`].
const PAT: &[u8] = b"\x00\x00\xb0\x0d\x00\x01\xc1\x00\x00\x00\x01\xf0\x00\x2a\xb1\x04\xb2";
/// The program map table after its pointer field, with its CRC: H.264 and the clock at [`VIDEO_PID`].
const PMT: &[u8] =
    b"\x00\x02\xb0\x12\x00\x01\xc1\x00\x00\xe1\x00\xf0\x00\x1b\xe1\x00\xf0\x00\x15\xbd\x4d\x56";
/// Flags of an adaptation field.
const RANDOM_ACCESS: u8 = 0x40;
const HAS_CLOCK: u8 = 0x10;

/// Both tables and both frames as a transport stream of four packets, which fits one datagram of SRT.
pub(super) fn transport_stream() -> Vec<u8> {
    let table = |pid, section: &[u8]| {
        let mut packet = [&header(pid, 0x10)[..], section].concat();
        packet.resize(PACKET, 0xFF);
        packet
    };
    let key = frame(0, RANDOM_ACCESS, 0, &[DELIMITER, SPS, PPS, KEY_FRAME]);
    let same = frame(1, 0, SPAN_MS, &[DELIMITER, SAME_FRAME]);
    [table(0, PAT), table(PMT_PID, PMT), key, same].concat()
}

/// A null packet (§2.4.3.3), which demultiplexers discard.
pub(super) fn padding() -> Vec<u8> {
    let mut packet = vec![0x47, 0x1F, 0xFF, 0x10];
    packet.resize(PACKET, 0xFF);
    packet
}

/// The header of a packet in which a payload starts.
fn header(pid: u16, last: u8) -> [u8; 4] {
    let [high, low] = pid.to_be_bytes();
    [0x47, 0x40 | high, low, last]
}

/// A packet with one whole PES packet (§2.4.3.6) of these NAL units. Its adaptation field has the clock, and fills the rest.
fn frame(continuity: u8, flags: u8, at_ms: u32, units: &[&[u8]]) -> Vec<u8> {
    let ticks = at_ms * 90;
    let marked = |bits: u32| ((bits << 1 | 1) as u16).to_be_bytes();
    let mut pes = [&[0x80, 0x80, 5, 0x21][..], &marked(ticks >> 15), &marked(ticks)].concat();
    pes.extend(units.iter().flat_map(|unit| [&[0, 0, 0, 1], *unit].concat()));
    let pes = [&[0, 0, 1, 0xE0, 0, pes.len() as u8][..], &pes].concat();
    let mut packet = header(VIDEO_PID, 0x30 | continuity).to_vec();
    packet.extend([(PACKET - 5 - pes.len()) as u8, flags | HAS_CLOCK]);
    packet.extend(&(u64::from(ticks) << 15 | 0x7E00).to_be_bytes()[2..]);
    packet.resize(PACKET - pes.len(), 0xFF);
    [packet, pes].concat()
}
