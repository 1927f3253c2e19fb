//! Inspects the interface that XDP attaches to, and lists the addresses for which the filter redirects
//! queries.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;
use std::{fs, io};

use super::error::XdpError;
use super::kernel::device::{self, NetDevice};
use super::kernel::socket::UMEM_SIZE;

/// The maximum number of addresses in the filter. The regular sockets serve any further ones.
pub(super) const MAX_ADDRESSES: usize = 1024;

/// An Ethernet interface that is suitable for XDP.
#[derive(Clone, Debug)]
pub struct XdpInterface {
    pub name: String,
    /// The number of receive queues that XDP can serve. An AF_XDP socket sends through the transmit queue with
    /// the same index, and the kernel reports no error if there is none.
    pub queue_count: u32,
    /// The total number of receive queues.
    pub(super) rx_queue_count: u32,
    /// Whether the interface is up and has a carrier.
    pub(super) is_running: bool,
    pub(super) index: u32,
    pub(super) mac: [u8; 6],
    pub(super) mtu: usize,
}

impl XdpInterface {
    /// Looks up the interface called `name` and checks that it is suitable for XDP. Needs no capabilities.
    pub(crate) fn lookup(name: &str) -> Result<XdpInterface, XdpError> {
        let to_xdp_error = |error: io::Error| match error.raw_os_error() {
            Some(libc::ENODEV) => XdpError::NoInterface,
            _ => XdpError::Syscall("failed to inspect the network interface", error),
        };
        let device = NetDevice::open(name).map_err(to_xdp_error)?;
        let mac = device.mac_address().map_err(to_xdp_error)?.ok_or(XdpError::NotEthernet)?;
        let directory = Path::new("/sys/class/net").join(name);
        if directory.join("bonding").exists() {
            return Err(XdpError::Bond);
        }
        if carries_vlans(&directory) && device.strips_vlan_tags() {
            return Err(XdpError::StripsVlanTags);
        }
        let index = device.ifindex().map_err(to_xdp_error)?;
        let mtu = device.mtu().map_err(to_xdp_error)?;
        let (rx_queue_count, tx_queue_count) = device.queue_counts();
        let is_running = device.is_running().map_err(to_xdp_error)?;
        let queue_count = rx_queue_count.min(tx_queue_count);
        Ok(XdpInterface { name: name.into(), queue_count, rx_queue_count, is_running, index, mac, mtu })
    }

    /// Explains why regular sockets serve some of this interface's receive queues, or returns `None` if XDP
    /// serves all of them. `current_rx_count` is their number now, which may have grown since the lookup.
    pub(super) fn describe_unserved_queues(&self, current_rx_count: u32) -> Option<String> {
        let XdpInterface { name, queue_count, rx_queue_count, .. } = self;
        let cause = if queue_count < rx_queue_count {
            format!("have no transmit queue (see `ethtool -l {name}`)")
        } else {
            "were added after XDP was set up".into()
        };
        (*queue_count < current_rx_count).then(|| {
            format!(
                "XDP serves {queue_count} of the {current_rx_count} receive queues of `{name}`, and regular sockets \
                 serve the queues that {cause}"
            )
        })
    }

    /// Explains why regular sockets would serve some of this interface's receive queues, or returns `None` if
    /// XDP can serve all of them.
    pub fn describe_queue_mismatch(&self) -> Option<String> {
        self.describe_unserved_queues(self.rx_queue_count)
    }

    /// Returns how many bytes of locked memory the AF_XDP sockets for the interface's queues need.
    pub fn locked_bytes(&self) -> u64 {
        u64::from(self.queue_count) * UMEM_SIZE as u64
    }
}

/// Returns whether a VLAN interface is stacked, directly or indirectly, on the interface whose sysfs
/// directory is `directory`.
fn carries_vlans(directory: &Path) -> bool {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"upper_")).any(|upper| {
        let uevent = fs::read_to_string(upper.path().join("uevent")).unwrap_or_default();
        uevent.lines().any(|line| line == "DEVTYPE=vlan") || carries_vlans(&upper.path())
    })
}

/// Returns whether XDP can serve the listen address `address`. The kernel accepts loopback and link-local
/// addresses only from certain interfaces, so these are left to the sockets.
pub fn is_xdp_eligible(address: IpAddr) -> bool {
    let is_link_local = matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local());
    !(address.is_loopback() || address.is_multicast() || is_link_local)
}

/// Returns the XDP-eligible addresses on which sockets bound to `listen` currently receive, on any interface.
/// Wildcards expand to the machine's addresses.
pub(super) fn list_destinations(listen: &[SocketAddr]) -> io::Result<BTreeSet<SocketAddr>> {
    let is_wildcard = |address: &SocketAddr| address.ip().is_unspecified();
    let local_ips = if listen.iter().any(is_wildcard) { device::list_local_addresses()? } else { Vec::new() };
    let mut candidates: Vec<SocketAddr> =
        listen.iter().copied().filter(|address| !is_wildcard(address)).collect();
    for wildcard in listen.iter().filter(|address| is_wildcard(address)) {
        let same_family = local_ips.iter().filter(|ip| ip.is_ipv4() == wildcard.is_ipv4());
        candidates.extend(same_family.map(|ip| SocketAddr::new(*ip, wildcard.port())));
    }
    // Only binding shows whether an address is usable: it may be tentative, or belong to a local route
    // without being on an interface.
    let is_local = |ip: IpAddr| {
        !UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    };
    let eligible =
        candidates.into_iter().filter(|address| is_xdp_eligible(address.ip()) && is_local(address.ip()));
    Ok(eligible.take(MAX_ADDRESSES).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vlan_is_found_on_an_interface_and_on_a_bond_above_it() {
        let sys = tempfile::tempdir().unwrap();
        for (path, uevent) in [
            ("plain/upper_br0", "DEVTYPE=bridge\n"),
            ("tagged/upper_eth0.7", "DEVTYPE=vlan\nINTERFACE=eth0.7\n"),
            ("bonded/upper_bond0/upper_bond0.7", "DEVTYPE=vlan\n"),
        ] {
            fs::create_dir_all(sys.path().join(path)).unwrap();
            fs::write(sys.path().join(path).join("uevent"), uevent).unwrap();
        }
        let found = ["plain", "tagged", "bonded", "absent"].map(|name| carries_vlans(&sys.path().join(name)));
        assert_eq!(found, [false, true, true, false]);
    }
}
