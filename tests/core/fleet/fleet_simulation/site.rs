//! An autoscaled site: the machines of [`SITE`], and the inventory that lists them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use steerdns_core::topology::node_list::InventoryEntry;

use super::config::SITE;
use crate::support::seeded_rng::SeededRng;

const REGISTERED_MAX: usize = 3;
const MACHINES_MAX: usize = 6;
/// How long after a machine has stopped and left its address may be reused.
const REUSE_DELAY_SECS: u64 = 25;
const NEVER: u64 = u64::MAX / 2;

#[derive(Debug)]
pub(super) struct Machine {
    name: String,
    /// `false` if it has a broken image.
    pub(super) has_booted: bool,
    stops_at: u64,
    leaves_at: u64,
    /// Whether only IPv4 stops at `stops_at`, and IPv6 works until the machine leaves.
    keeps_ipv6: bool,
    /// Whether its address has been without a running machine.
    has_been_down: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ListFault {
    #[default]
    None,
    Empty,
    Unavailable,
}

#[derive(Default)]
pub(super) struct Site {
    /// By IPv4 address.
    pub(super) machines: BTreeMap<IpAddr, Machine>,
    /// Whether the inventory also lists each machine's IPv6 address, as a node of its own.
    is_dual_stack: bool,
    /// How long a stopped machine stays listed, if the inventory filters by health.
    filter_delay_secs: Option<u64>,
    pub(super) fault: ListFault,
    /// The highest address that a machine has had.
    last_address: Option<IpAddr>,
}

impl Site {
    pub(super) fn new(rng: &mut SeededRng) -> Site {
        let filter_delay_secs = [None, None, Some(2), Some(7)][rng.next_below(4)];
        let mut site = Site { filter_delay_secs, is_dual_stack: rng.next_bool(30), ..Site::default() };
        (0..=rng.next_below(2)).for_each(|_| site.add_machine(true, 0));
        site
    }

    pub(super) fn is_running(&self, address: IpAddr, second: u64) -> bool {
        self.machines
            .get(&to_ipv4(address))
            .is_some_and(|machine| machine.has_booted && second < machine.stop_time(address))
    }

    /// Returns whether no nameserver can have seen a probe of `address` fail.
    pub(super) fn has_always_run(&self, address: IpAddr, second: u64) -> bool {
        self.is_running(address, second) && !self.machines[&address].has_been_down
    }

    /// Returns `None` if a fetch fails.
    pub(super) fn list(&self, second: u64) -> Option<Vec<InventoryEntry>> {
        let is_listed = |ip: IpAddr, machine: &Machine| {
            let passes_filter = |delay| machine.has_booted && second < machine.stop_time(ip) + delay;
            self.fault == ListFault::None
                && second < machine.leaves_at
                && self.filter_delay_secs.is_none_or(passes_filter)
        };
        let ipv4 = self.machines.iter().map(|(ip, machine)| (*ip, machine));
        let ipv6 = ipv4.clone().filter(|_| self.is_dual_stack).map(|(ip, machine)| (to_ipv6(ip), machine));
        let entries =
            ipv4.chain(ipv6).filter(|(ip, machine)| is_listed(*ip, machine)).map(|(ip, machine)| {
                InventoryEntry {
                    name: ip.is_ipv4().then(|| machine.name.clone()),
                    ..InventoryEntry::new(ip, None)
                }
            });
        (self.fault != ListFault::Unavailable).then(|| entries.collect())
    }

    /// Removes the machines whose addresses may be reused.
    pub(super) fn release_addresses(&mut self, second: u64) -> Vec<IpAddr> {
        let is_gone =
            |machine: &Machine| second >= machine.stops_at.max(machine.leaves_at) + REUSE_DELAY_SECS;
        let gone = self.machines.iter().filter(|(_, machine)| is_gone(machine)).map(|(ip, _)| *ip).collect();
        self.machines.retain(|_, machine| !is_gone(machine));
        gone
    }

    /// Changes the machines or the inventory, and returns a description.
    pub(super) fn change_randomly(&mut self, rng: &mut SeededRng, second: u64) -> String {
        let has_space = self.machines.len() < MACHINES_MAX;
        let mut selected: Vec<_> =
            self.machines.values_mut().filter(|machine| second < machine.leaves_at).collect();
        let registered = selected.len();
        if rng.next_bool(40) {
            rng.shuffle(&mut selected);
            selected.truncate(1);
        }
        let operation = match rng.next_below(100) {
            roll @ 0..30 => {
                let stops_at = second + [0, 3, 6, 30][rng.next_below(4)];
                for machine in selected {
                    (machine.leaves_at, machine.stops_at) = (second, machine.stops_at.min(stops_at));
                }
                if roll < 20 && has_space {
                    self.add_machine(rng.next_bool(75), second);
                }
                "machines leave"
            }
            30..50 => {
                let keeps_ipv6 = self.is_dual_stack && rng.next_bool(70);
                for machine in selected {
                    (machine.stops_at, machine.keeps_ipv6) = (machine.stops_at.min(second), keeps_ipv6);
                }
                if keeps_ipv6 { "machines lose IPv4" } else { "machines fail" }
            }
            50..58 => {
                selected.into_iter().for_each(|machine| {
                    machine.has_been_down |= machine.stops_at <= second;
                    (machine.stops_at, machine.keeps_ipv6) = (NEVER, false);
                });
                "machines recover"
            }
            58..80 if has_space && registered < REGISTERED_MAX => {
                self.add_machine(rng.next_bool(85), second);
                "a machine joins"
            }
            _ => {
                let faults = [ListFault::Empty, ListFault::Empty, ListFault::Unavailable];
                self.fault =
                    if self.fault == ListFault::None { faults[rng.next_below(3)] } else { ListFault::None };
                return format!("the list of {SITE} has the fault {:?}", self.fault);
            }
        };
        let describe = |(ip, machine): (&IpAddr, &Machine)| {
            let [leaves, stops] = [machine.leaves_at, machine.stops_at].map(|at| (at < NEVER).then_some(at));
            format!("{} {ip} boots {} leaves {leaves:?} stops {stops:?}", machine.name, machine.has_booted)
        };
        let machines: Vec<String> = self.machines.iter().map(describe).collect();
        format!("{operation} (filter {:?}): {}", self.filter_delay_secs, machines.join("; "))
    }

    /// Switches from blue to green. The old machines keep running.
    pub(super) fn replace_all(&mut self, second: u64) {
        self.machines.values_mut().for_each(|machine| machine.leaves_at = machine.leaves_at.min(second));
        self.add_machine(true, second);
    }

    /// Registers a machine with the lowest free name and address, as autoscalers do.
    fn add_machine(&mut self, has_booted: bool, second: u64) {
        let is_free = |name: &String| {
            self.machines.values().all(|other| other.leaves_at <= second || other.name != *name)
        };
        let name = (0..).map(|number| format!("edge-{number}")).find(is_free).unwrap();
        let mut addresses = (129..=254).map(|host| IpAddr::from([192, 0, 2, host]));
        let address = addresses.find(|ip| !self.machines.contains_key(ip)).unwrap();
        let has_been_down = Some(address) <= self.last_address;
        self.last_address = self.last_address.max(Some(address));
        let machine =
            Machine { name, has_booted, has_been_down, stops_at: NEVER, leaves_at: NEVER, keeps_ipv6: false };
        self.machines.insert(address, machine);
    }
}

impl Machine {
    fn stop_time(&self, address: IpAddr) -> u64 {
        if address.is_ipv6() && self.keeps_ipv6 { self.leaves_at } else { self.stops_at }
    }
}

/// Returns the IPv4 address of the machine that has `address`.
pub(super) fn to_ipv4(address: IpAddr) -> IpAddr {
    let IpAddr::V6(ipv6) = address else { return address };
    [192, 0, 2, ipv6.octets()[15]].into()
}

fn to_ipv6(address: IpAddr) -> IpAddr {
    let IpAddr::V4(ipv4) = address else { return address };
    [0x2001, 0xdb8, 0, 0, 0, 0, 0, u16::from(ipv4.octets()[3])].into()
}
