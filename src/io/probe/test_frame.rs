//! The test video that probes publish: a black 64 x 64 picture in H.264 (constrained baseline), as FLV tags
//! and as MPEG-TS.
//!
//! A second frame repeats the key frame. It is timestamped [`SECOND_FRAME_MS`] later but sent immediately,
//! because MediaMTX looks for tracks in the first two seconds of a stream and only then accepts it.

/// The timestamp of the second frame.
pub(super) const SECOND_FRAME_MS: u32 = 2100;
/// The width and height of the picture.
pub(super) const FRAME_SIZE_PX: u8 = 64;

/// The sequence parameter set.
const SPS: &[u8] =
    b"\x67\x42\xc0\x0a\xd9\x04\x26\xc0\x44\x00\x00\x03\x00\x04\x00\x00\x03\x00\x50\x3c\x48\x99\x20";
/// The picture parameter set.
const PPS: &[u8] = b"\x68\xcb\x83\xcb\x20";
/// The key frame: one IDR slice.
const KEY_FRAME: &[u8] =
    b"\x65\x88\x84\x0e\xf2\x62\x80\x00\xbe\xfc\x9c\x9c\x9d\x75\xd7\x5d\x75\xd7\x5d\x75\xd7\x5e";
/// The second frame: one P slice that changes nothing.
const REPEAT_FRAME: &[u8] = b"\x41\x9a\x38\x1b\xe1\x18";
/// The access unit delimiter that starts each frame in MPEG-TS (H.222.0 §2.14.1).
const ACCESS_UNIT_DELIMITER: &[u8] = b"\x09\xf0";

/// Returns the FLV video tag bodies (Adobe FLV 10.1, §E.4.3.1) of the decoder configuration and two frames,
/// each with its timestamp in ms.
pub(super) fn build_flv_tags() -> [(u32, Vec<u8>); 3] {
    let length_prefixed = |unit: &[u8]| [&[0, unit.len() as u8], unit].concat();
    // ISO/IEC 14496-15 §5.2.4.1: version, profile and level, four-byte NAL lengths, one SPS, one PPS.
    let configuration = [
        &[0x17, 0, 0, 0, 0, 1],
        &SPS[1..4],
        &[0xFF, 0xE1],
        &length_prefixed(SPS),
        &[1],
        &length_prefixed(PPS),
    ]
    .concat();
    let frame = |kind: u8, unit| [&[kind, 1, 0, 0, 0, 0, 0][..], &length_prefixed(unit)].concat();
    [(0, configuration), (0, frame(0x17, KEY_FRAME)), (SECOND_FRAME_MS, frame(0x27, REPEAT_FRAME))]
}

/// Length of a transport stream packet, in bytes (H.222.0 §2.4.3.2).
const TS_PACKET_LEN: usize = 188;
const PMT_PID: u16 = 0x1000;
const VIDEO_PID: u16 = 0x100;
/// The program association table after its pointer field, with its CRC: program 1 at [`PMT_PID`].
const PAT: &[u8] = b"\x00\x00\xb0\x0d\x00\x01\xc1\x00\x00\x00\x01\xf0\x00\x2a\xb1\x04\xb2";
/// The program map table after its pointer field, with its CRC: H.264 and the clock at [`VIDEO_PID`].
const PMT: &[u8] =
    b"\x00\x02\xb0\x12\x00\x01\xc1\x00\x00\xe1\x00\xf0\x00\x1b\xe1\x00\xf0\x00\x15\xbd\x4d\x56";
/// Adaptation field flags.
const RANDOM_ACCESS: u8 = 0x40;
const HAS_PCR: u8 = 0x10;

/// Returns the test video that SRT probes publish, as four MPEG-TS packets that fit in one datagram: the PAT,
/// the PMT and two H.264 frames.
pub(super) fn build_transport_stream() -> Vec<u8> {
    let table = |pid, section: &[u8]| {
        let mut packet = [&build_ts_header(pid, 0x10)[..], section].concat();
        packet.resize(TS_PACKET_LEN, 0xFF);
        packet
    };
    let key_frame = build_frame_packet(0, RANDOM_ACCESS, 0, &[ACCESS_UNIT_DELIMITER, SPS, PPS, KEY_FRAME]);
    let repeat_frame = build_frame_packet(1, 0, SECOND_FRAME_MS, &[ACCESS_UNIT_DELIMITER, REPEAT_FRAME]);
    [table(0, PAT), table(PMT_PID, PMT), key_frame, repeat_frame].concat()
}

/// Returns an MPEG-TS null packet (ISO/IEC 13818-1 §2.4.3.3), which demultiplexers discard.
pub(super) fn build_null_packet() -> Vec<u8> {
    let mut packet = vec![0x47, 0x1F, 0xFF, 0x10];
    packet.resize(TS_PACKET_LEN, 0xFF);
    packet
}

/// Returns the header of an MPEG-TS packet that starts a payload. `control_byte` holds the adaptation field
/// control and the continuity counter.
fn build_ts_header(pid: u16, control_byte: u8) -> [u8; 4] {
    let [high, low] = pid.to_be_bytes();
    [0x47, 0x40 | high, low, control_byte]
}

/// Returns an MPEG-TS packet with one frame of the test video: a complete PES packet (ISO/IEC 13818-1
/// §2.4.3.6) of the H.264 `nal_units`. Its adaptation field carries `flags` and the program clock reference
/// (PCR), and pads the packet to full size.
fn build_frame_packet(continuity: u8, flags: u8, timestamp_ms: u32, nal_units: &[&[u8]]) -> Vec<u8> {
    let ticks = timestamp_ms * 90;
    let with_marker_bit = |bits: u32| ((bits << 1 | 1) as u16).to_be_bytes();
    let mut pes =
        [&[0x80, 0x80, 5, 0x21][..], &with_marker_bit(ticks >> 15), &with_marker_bit(ticks)].concat();
    pes.extend(nal_units.iter().flat_map(|unit| [&[0, 0, 0, 1], *unit].concat()));
    let pes = [&[0, 0, 1, 0xE0, 0, pes.len() as u8][..], &pes].concat();
    let mut packet = build_ts_header(VIDEO_PID, 0x30 | continuity).to_vec();
    packet.extend([(TS_PACKET_LEN - 5 - pes.len()) as u8, flags | HAS_PCR]);
    packet.extend(&(u64::from(ticks) << 15 | 0x7E00).to_be_bytes()[2..]);
    packet.resize(TS_PACKET_LEN - pes.len(), 0xFF);
    [packet, pes].concat()
}
