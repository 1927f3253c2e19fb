//! Queries a network interface through netdevice(7) and ethtool, and lists this machine's addresses. None of
//! this needs capabilities.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;
use std::{mem, ptr};

use libc::{c_char, c_ulong, ifreq};
use socket2::{Domain, Socket, Type};

use super::check_syscall;

// From linux/ethtool.h.
const ETHTOOL_GFLAGS: u32 = 0x25;
const ETHTOOL_GCHANNELS: u32 = 0x3c;
const ETH_FLAG_RXVLAN: u32 = 1 << 8;

/// An interface name, and a socket for ioctl requests about it.
#[derive(Debug)]
pub(crate) struct NetDevice {
    name: [c_char; libc::IFNAMSIZ],
    socket: Socket,
}

impl NetDevice {
    /// Creates a handle for the interface `if_name`, without checking that it exists.
    pub(crate) fn open(if_name: &str) -> io::Result<NetDevice> {
        if if_name.len() >= libc::IFNAMSIZ {
            return Err(io::Error::from_raw_os_error(libc::ENODEV));
        }
        let name =
            std::array::from_fn(|index| if_name.as_bytes().get(index).map_or(0, |byte| *byte as c_char));
        Ok(NetDevice { name, socket: Socket::new(Domain::IPV4, Type::DGRAM, None)? })
    }

    pub(crate) fn ifindex(&self) -> io::Result<u32> {
        // SAFETY: the request fills this field.
        Ok(unsafe { self.ioctl(libc::SIOCGIFINDEX, &mut [])?.ifr_ifru.ifru_ifindex } as u32)
    }

    /// Queries the kernel for the current MTU, in bytes.
    pub(crate) fn mtu(&self) -> io::Result<usize> {
        // SAFETY: the request fills this field.
        Ok(unsafe { self.ioctl(libc::SIOCGIFMTU, &mut [])?.ifr_ifru.ifru_mtu } as usize)
    }

    /// Returns the MAC address, or `None` if this is not an Ethernet interface.
    pub(crate) fn mac_address(&self) -> io::Result<Option<[u8; 6]>> {
        // SAFETY: the request fills this field.
        let address = unsafe { self.ioctl(libc::SIOCGIFHWADDR, &mut [])?.ifr_ifru.ifru_hwaddr };
        let mac = std::array::from_fn(|index| address.sa_data[index].to_ne_bytes()[0]);
        Ok((address.sa_family == libc::ARPHRD_ETHER).then_some(mac))
    }

    /// Queries the kernel for whether the interface is up and has a carrier.
    pub(crate) fn is_running(&self) -> io::Result<bool> {
        // SAFETY: the request fills this field.
        let flags = unsafe { self.ioctl(libc::SIOCGIFFLAGS, &mut [])?.ifr_ifru.ifru_flags };
        Ok(i32::from(flags) & libc::IFF_RUNNING != 0)
    }

    /// Returns the numbers of receive and transmit queues. Each is 1 if the driver does not report it.
    pub(crate) fn queue_counts(&self) -> (u32, u32) {
        // `struct ethtool_channels`: the command, four maxima, and the counts of rx, tx, other and combined
        // channels.
        let mut channels = [ETHTOOL_GCHANNELS, 0, 0, 0, 0, 0, 0, 0, 0];
        // SAFETY: `channels` is the struct that its command expects.
        let _ = unsafe { self.ioctl(libc::SIOCETHTOOL, &mut channels) };
        let [.., rx, tx, _other, combined] = channels;
        ((rx + combined).max(1), (tx + combined).max(1))
    }

    /// Returns whether the NIC strips VLAN tags from received frames.
    pub(crate) fn strips_vlan_tags(&self) -> bool {
        let mut flags = [ETHTOOL_GFLAGS, 0];
        // SAFETY: `flags` is the `struct ethtool_value` that its command expects.
        let _ = unsafe { self.ioctl(libc::SIOCETHTOOL, &mut flags) };
        flags[1] & ETH_FLAG_RXVLAN != 0
    }

    /// Issues the ioctl `request` for this interface, with `data` as `ifr_data`, and returns the resulting
    /// `ifreq`.
    ///
    /// # Safety
    /// The request must write only to its `ifreq` or to `data`, which must be large enough for it.
    unsafe fn ioctl(&self, request: c_ulong, data: &mut [u32]) -> io::Result<ifreq> {
        // SAFETY: an ifreq may be all zeros; the caller guarantees the rest.
        unsafe {
            let mut ifr: ifreq = mem::zeroed();
            ifr.ifr_name = self.name;
            ifr.ifr_ifru.ifru_data = data.as_mut_ptr().cast();
            check_syscall(libc::ioctl(self.socket.as_raw_fd(), request as _, &raw mut ifr))?;
            Ok(ifr)
        }
    }
}

/// Returns the IP addresses of all interfaces.
pub(crate) fn list_local_addresses() -> io::Result<Vec<IpAddr>> {
    let mut first = ptr::null_mut();
    let mut addresses = Vec::new();
    // SAFETY: getifaddrs(3) returns a list that is valid until it is freed. An entry's address is either null
    // or the sockaddr of its family.
    unsafe {
        check_syscall(libc::getifaddrs(&raw mut first))?;
        let mut next = first;
        while let Some(entry) = next.as_ref() {
            match entry.ifa_addr.as_ref().map(|address| address.sa_family.into()) {
                Some(libc::AF_INET) => {
                    let address = entry.ifa_addr.cast::<libc::sockaddr_in>().read_unaligned();
                    addresses.push(Ipv4Addr::from_bits(u32::from_be(address.sin_addr.s_addr)).into());
                }
                Some(libc::AF_INET6) => {
                    addresses.push(
                        entry.ifa_addr.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr.into(),
                    );
                }
                _ => {}
            }
            next = entry.ifa_next;
        }
        libc::freeifaddrs(first);
    }
    Ok(addresses)
}
