//! Records packet loss patterns as bitmaps, for replay in tests/core/health/probe_properties.rs.

use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::netns::run_checked;
use crate::support::seeded_rng::SeededRng;

/// The time between numbered packets, which is the duration of one bit.
const PACKET_INTERVAL: Duration = Duration::from_millis(2);
/// The number of packets: 8 KiB of bits, 131 s.
const PACKETS: usize = 65_536;
/// The firewall rule that simulates a narrow link by its rate and burst size.
const NARROW_LINK_RULE: &str = "limit rate over 1000/second burst 100 packets drop";

/// Writes loss patterns to `directory`: `even-N.bits` for N% independent loss, and `bursts.bits` for a link
/// of 1000 packets per second that cross traffic of 4000 packets per second fills for 50 to 400 ms every
/// second or two. A set bit is a packet that arrived, least significant bit first.
pub(crate) fn record_loss_patterns(directory: &Path) {
    thread::scope(|scope| {
        for percent in [1, 5, 10] {
            scope.spawn(move || {
                let bits = measure_loss_pattern(&format!("numgen random mod 100 < {percent} drop"), false);
                save_pattern(directory, &format!("even-{percent}.bits"), &bits);
            });
        }
        scope.spawn(|| save_pattern(directory, "bursts.bits", &measure_loss_pattern(NARROW_LINK_RULE, true)));
    });
}

/// Writes `bits` to the file `name` and prints the loss rate.
fn save_pattern(directory: &Path, name: &str, bits: &[u8]) {
    let arrived: u32 = bits.iter().map(|byte| byte.count_ones()).sum();
    println!("{name}: {:.2}% lost", 100.0 - f64::from(arrived) / PACKETS as f64 * 100.0);
    fs::write(directory.join(name), bits).unwrap();
}

/// Sends numbered packets through the firewall `rule`, and returns a bitmap of those that arrived.
fn measure_loss_pattern(rule: &str, with_cross_traffic: bool) -> Vec<u8> {
    let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
    receiver.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    let to = receiver.local_addr().unwrap();
    let table = format!("record{}", to.port());
    let chain = format!("type filter hook input priority 0;\n udp dport {} {rule}\n", to.port());
    run_checked(&["nft", &format!("table inet {table} {{ chain arriving {{ {chain} }}\n }}\n")]);
    let stop = Arc::new(AtomicBool::new(false));
    let receive_thread = {
        let stop = stop.clone();
        thread::spawn(move || {
            let (mut bits, mut buf) = (vec![0u8; PACKETS / 8], [0; 8]);
            while !stop.load(Ordering::Relaxed) {
                // Cross traffic packets have no number.
                if let Ok(4) = receiver.recv(&mut buf) {
                    let number = u32::from_be_bytes([buf[0], buf[1], buf[2], buf[3]]) as usize;
                    bits[number / 8] |= 1 << (number % 8);
                }
            }
            bits
        })
    };
    if with_cross_traffic {
        let stop = stop.clone();
        thread::spawn(move || send_cross_traffic(to, &stop));
    }
    let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
    let start = Instant::now();
    for number in 0..PACKETS as u32 {
        thread::sleep((start + PACKET_INTERVAL * number).saturating_duration_since(Instant::now()));
        sender.send_to(&number.to_be_bytes(), to).unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    let bits = receive_thread.join().unwrap();
    run_checked(&["nft", "delete", "table", "inet", &table]);
    bits
}

/// Sends bursts of cross traffic to `to` until `stop` is set.
fn send_cross_traffic(to: std::net::SocketAddr, stop: &AtomicBool) {
    let (sender, mut rng) = (UdpSocket::bind("127.0.0.1:0").unwrap(), SeededRng::from_state(1));
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(500 + rng.next_u64_below(1500)));
        let until = Instant::now() + Duration::from_millis(50 + rng.next_u64_below(350));
        while Instant::now() < until {
            (0..4).for_each(|_| drop(sender.send_to(b"crowd", to)));
            thread::sleep(Duration::from_millis(1));
        }
    }
}
