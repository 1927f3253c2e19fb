//! The XDP program that selects our queries from an interface's frames, assembled as eBPF instructions
//! (RFC 9669).
//!
//! It is assembled here because compiling it would need a second toolchain. It never drops a frame: whatever
//! it does not redirect goes to the kernel, so the regular sockets handle anything unusual.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, BorrowedFd};

use super::frame::{
    ETHERNET_HEADER_LEN, ETHERTYPE_IPV4, ETHERTYPE_IPV6, FRAGMENT_BITS, IPV4_HEADER_LEN, IPV4_VERSION_IHL,
    IPV6_HEADER_LEN, MAX_VLAN_TAGS, UDP_HEADER_LEN, UDP_PROTOCOL, VLAN_ETHERTYPES, VLAN_TAG_LEN,
};
use super::interface::XdpInterface;
use super::kernel::bpf::BpfInstruction;

/// The maximum length of a frame that the program redirects. Longer queries, which no resolver sends, are
/// left to the sockets.
pub(super) const MAX_REDIRECTED_LEN: usize = 1280;
/// The length of a [`destination_key`] in bytes.
pub(super) const KEY_LEN: usize = 20;

/// The key is the IP address padded to 16 bytes, the port, and the EtherType.
pub(super) fn destination_key(address: SocketAddr) -> [u8; KEY_LEN] {
    let mut key = [0; KEY_LEN];
    match address.ip() {
        IpAddr::V4(v4) => key[..4].copy_from_slice(&v4.octets()),
        IpAddr::V6(v6) => key[..16].copy_from_slice(&v6.octets()),
    }
    key[16..18].copy_from_slice(&address.port().to_be_bytes());
    key[18..].copy_from_slice(&if address.is_ipv4() { ETHERTYPE_IPV4 } else { ETHERTYPE_IPV6 }.to_be_bytes());
    key
}

// Registers. R1 to R3 also hold call arguments.
const RESULT: u8 = 0;
const R1: u8 = 1;
const R2: u8 = 2;
const R3: u8 = 3;
const VALUE: u8 = 5;
const CONTEXT: u8 = 6;
/// The start of the frame. It advances past each VLAN tag, so that later offsets are those of an untagged
/// frame.
const FRAME: u8 = 7;
const FRAME_END: u8 = 8;
const STACK: u8 = 10;

// Opcodes. The memory opcodes are combined with a size.
const LOAD: u8 = 0x61;
const STORE: u8 = 0x63;
const STORE_IMM: u8 = 0x62;
const U8: u8 = 0x10;
const U16: u8 = 0x08;
const U32: u8 = 0x00;
const LOAD_IMM64: u8 = 0x18;
const MOV_REG: u8 = 0xbf;
const MOV_IMM: u8 = 0xb7;
const ADD_IMM: u8 = 0x07;
const JUMP: u8 = 0x05;
const JEQ_IMM: u8 = 0x15;
const JNE_IMM: u8 = 0x55;
const JSET_IMM: u8 = 0x45;
const JGT_REG: u8 = 0x2d;
const JLE_REG: u8 = 0xbd;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;

// From linux/bpf.h: the fields of `struct xdp_md`, two helpers, an XDP action, and the marker of a map
// descriptor.
const DATA: i16 = 0;
const DATA_END: i16 = 4;
const INGRESS_IFINDEX: i16 = 12;
const RX_QUEUE_INDEX: i16 = 16;
const MAP_LOOKUP_ELEM: i32 = 1;
const REDIRECT_MAP: i32 = 51;
const XDP_PASS: i32 = 2;
const PSEUDO_MAP_FD: u8 = 1;

/// The offset of the IP header from [`FRAME`].
const IP_OFFSET: i16 = ETHERNET_HEADER_LEN as i16;
/// The offset of the key on the stack.
const KEY_OFFSET: i16 = -(KEY_LEN as i16);

/// Assembles the XDP program that redirects DNS queries on `interface` to AF_XDP sockets and passes all other
/// frames to the kernel. The `addresses` map has a [`destination_key`] for each destination to redirect, and
/// the `sockets` map has the socket of each receive queue.
pub(super) fn assemble_filter(
    interface: &XdpInterface,
    addresses: BorrowedFd<'_>,
    sockets: BorrowedFd<'_>,
) -> Vec<BpfInstruction> {
    let mut program = BpfAssembler::default();
    program.emit(MOV_REG, CONTEXT, R1, 0, 0);
    // Some drivers propagate their program to lower devices, whose frames our sockets cannot receive.
    program.emit(LOAD | U32, VALUE, CONTEXT, INGRESS_IFINDEX, 0);
    program.emit_pass_if(JNE_IMM, VALUE, 0, interface.index as i32);
    program.emit_ethernet_checks(interface.mac);

    program.emit(LOAD | U16, VALUE, FRAME, IP_OFFSET - 2, 0);
    program.emit(STORE | U16, STACK, VALUE, KEY_OFFSET + 18, 0);
    let is_ipv6 = program.emit_jump(JEQ_IMM, VALUE, 0, to_network_order(ETHERTYPE_IPV6));
    program.emit_pass_if(JNE_IMM, VALUE, 0, to_network_order(ETHERTYPE_IPV4));
    program.emit_ipv4_checks();
    let has_key = program.emit_jump(JUMP, 0, 0, 0);
    program.resolve_jump(is_ipv6);
    program.emit_ipv6_checks();
    program.resolve_jump(has_key);

    program.emit_load_map(addresses);
    program.emit(MOV_REG, R2, STACK, 0, 0);
    program.emit(ADD_IMM, R2, 0, 0, KEY_OFFSET.into());
    program.emit(CALL, 0, 0, 0, MAP_LOOKUP_ELEM);
    program.emit_pass_if(JEQ_IMM, RESULT, 0, 0);
    program.emit_load_map(sockets);
    program.emit(LOAD | U32, R2, CONTEXT, RX_QUEUE_INDEX, 0);
    program.emit(MOV_IMM, R3, 0, 0, XDP_PASS); // the action if the queue has no socket
    program.emit(CALL, 0, 0, 0, REDIRECT_MAP);
    program.emit(EXIT, 0, 0, 0, 0);
    program.finish()
}

/// Converts `value` to network byte order as an eBPF immediate, for comparison with a 16-bit field that is
/// loaded from a packet.
fn to_network_order(value: u16) -> i32 {
    value.to_be().into()
}

#[derive(Default)]
struct BpfAssembler {
    instructions: Vec<BpfInstruction>,
    /// The jumps to the exit that passes the frame to the kernel.
    pass_jumps: Vec<PendingJump>,
}

/// The position of a jump that has no target yet.
#[must_use]
struct PendingJump(usize);

impl BpfAssembler {
    /// Emits code that passes a frame to the kernel if it is too long or not addressed to `mac`, and
    /// otherwise advances past any VLAN tags.
    fn emit_ethernet_checks(&mut self, mac: [u8; 6]) {
        self.emit(LOAD | U32, FRAME, CONTEXT, DATA, 0);
        self.emit(LOAD | U32, FRAME_END, CONTEXT, DATA_END, 0);
        self.emit_length_comparison(JLE_REG, MAX_REDIRECTED_LEN + 1);
        self.emit_bounds_check(ETHERNET_HEADER_LEN + MAX_VLAN_TAGS * VLAN_TAG_LEN);
        for (mac_chunk, offset) in mac.as_chunks().0.iter().zip([0, 2, 4]) {
            self.emit_field_check(U16, offset, u16::from_ne_bytes(*mac_chunk).into());
        }
        for _ in 0..MAX_VLAN_TAGS {
            self.emit(LOAD | U16, VALUE, FRAME, IP_OFFSET - 2, 0);
            let is_tag = self.emit_jump(JEQ_IMM, VALUE, 0, to_network_order(VLAN_ETHERTYPES[0]));
            let is_untagged = self.emit_jump(JNE_IMM, VALUE, 0, to_network_order(VLAN_ETHERTYPES[1]));
            self.resolve_jump(is_tag);
            self.emit(ADD_IMM, FRAME, 0, 0, VLAN_TAG_LEN as i32);
            self.resolve_jump(is_untagged);
        }
    }

    /// Emits code that accepts only unfragmented IPv4 UDP packets without options, and copies their
    /// destination address and port to the stack as the key for a BPF map lookup.
    fn emit_ipv4_checks(&mut self) {
        self.emit_bounds_check(ETHERNET_HEADER_LEN + IPV4_HEADER_LEN + UDP_HEADER_LEN);
        self.emit_field_check(U8, IP_OFFSET, IPV4_VERSION_IHL.into());
        self.emit(LOAD | U16, VALUE, FRAME, IP_OFFSET + 6, 0);
        self.emit_pass_if(JSET_IMM, VALUE, 0, to_network_order(FRAGMENT_BITS));
        self.emit_field_check(U8, IP_OFFSET + 9, UDP_PROTOCOL.into());
        self.emit_copy_to_key(U32, IP_OFFSET + 16, 0);
        for offset in [4, 8, 12] {
            self.emit(STORE_IMM | U32, STACK, 0, KEY_OFFSET + offset, 0);
        }
        self.emit_copy_to_key(U16, IP_OFFSET + IPV4_HEADER_LEN as i16 + 2, 16);
    }

    /// Emits code that accepts only IPv6 UDP packets without extension headers, and copies their destination
    /// address and port to the stack as the key for a BPF map lookup.
    fn emit_ipv6_checks(&mut self) {
        self.emit_bounds_check(ETHERNET_HEADER_LEN + IPV6_HEADER_LEN + UDP_HEADER_LEN);
        self.emit_field_check(U8, IP_OFFSET + 6, UDP_PROTOCOL.into());
        for offset in [0, 4, 8, 12] {
            self.emit_copy_to_key(U32, IP_OFFSET + 24 + offset, offset);
        }
        self.emit_copy_to_key(U16, IP_OFFSET + IPV6_HEADER_LEN as i16 + 2, 16);
    }

    /// Emits code that passes frames shorter than `len` bytes to the kernel. The verifier allows no load from
    /// a frame without this check.
    fn emit_bounds_check(&mut self, len: usize) {
        self.emit_length_comparison(JGT_REG, len);
    }

    /// Emits code that passes the frame to the kernel if `condition` holds with `len` on the left and the
    /// frame's length on the right.
    fn emit_length_comparison(&mut self, condition: u8, len: usize) {
        self.emit(MOV_REG, VALUE, FRAME, 0, 0);
        self.emit(ADD_IMM, VALUE, 0, 0, len as i32);
        self.emit_pass_if(condition, VALUE, FRAME_END, 0);
    }

    /// Emits code that passes the frame to the kernel unless its field at `offset` equals `value`. `size` is
    /// the eBPF size modifier.
    fn emit_field_check(&mut self, size: u8, offset: i16, value: i32) {
        self.emit(LOAD | size, VALUE, FRAME, offset, 0);
        self.emit_pass_if(JNE_IMM, VALUE, 0, value);
    }

    /// Emits code that copies a field of the frame to the lookup key on the stack. `size` is the eBPF size
    /// modifier.
    fn emit_copy_to_key(&mut self, size: u8, frame_offset: i16, key_offset: i16) {
        self.emit(LOAD | size, VALUE, FRAME, frame_offset, 0);
        self.emit(STORE | size, STACK, VALUE, KEY_OFFSET + key_offset, 0);
    }

    /// Emits code that loads `map` into R1, as the first argument of the next helper call.
    fn emit_load_map(&mut self, map: BorrowedFd<'_>) {
        self.emit(LOAD_IMM64, R1, PSEUDO_MAP_FD, 0, map.as_raw_fd());
        self.emit(0, 0, 0, 0, 0);
    }

    /// Emits a conditional jump that passes the frame to the kernel. `condition` compares register `left`
    /// with register `right` or with `immediate`.
    fn emit_pass_if(&mut self, condition: u8, left: u8, right: u8, immediate: i32) {
        let jump = self.emit_jump(condition, left, right, immediate);
        self.pass_jumps.push(jump);
    }

    /// Emits a jump whose target is set later. `condition` compares register `left` with register `right` or
    /// with `immediate`.
    fn emit_jump(&mut self, condition: u8, left: u8, right: u8, immediate: i32) -> PendingJump {
        self.emit(condition, left, right, 0, immediate);
        PendingJump(self.instructions.len() - 1)
    }

    /// Makes the next instruction the target of a pending jump.
    fn resolve_jump(&mut self, PendingJump(index): PendingJump) {
        self.instructions[index].offset = (self.instructions.len() - index - 1) as i16;
    }

    /// Appends one eBPF instruction with destination register `dst` and source register `src`.
    fn emit(&mut self, opcode: u8, dst: u8, src: u8, offset: i16, immediate: i32) {
        let registers = if cfg!(target_endian = "little") { src << 4 | dst } else { dst << 4 | src };
        self.instructions.push(BpfInstruction { opcode, registers, offset, immediate });
    }

    /// Appends the exit that passes a frame to the kernel, resolves the jumps to it, and returns the program.
    fn finish(mut self) -> Vec<BpfInstruction> {
        for jump in std::mem::take(&mut self.pass_jumps) {
            self.resolve_jump(jump);
        }
        self.emit(MOV_IMM, RESULT, 0, 0, XDP_PASS);
        self.emit(EXIT, 0, 0, 0, 0);
        self.instructions
    }
}
