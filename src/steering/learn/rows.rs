//! The rows of a learnt table: distance plus corrections.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::ground::{Correction, Corrections, Ground, Home};
use super::usual::Usual;
use crate::places::cluster::{ClusterId, Inventory};
use crate::places::geo::vector::UnitVector;
use crate::steering::ranker::{estimate_ms, light_ms};
use crate::steering::rules::{Rtt, RttFrom};

/// A row for each cluster and each cell of a country with votes; then the rows of carriers, those with most networks first.
pub(super) fn rows(usual: &Usual, rises: &Corrections, ground: &Ground, inventory: &Inventory) -> Vec<Rtt> {
    let (mut rows, mut of_carriers) = (Vec::new(), Vec::new());
    for &country in &usual.countries {
        for spot in ground.spots(country) {
            let (middle, home) =
                (UnitVector::from_point(spot.middle), Home { country, cell: spot.cell, carrier: None });
            // `own` is what a carrier adds to the usual correction, and to the rise.
            let row = |from: RttFrom, to: ClusterId, own: [Correction; 2]| {
                let km =
                    middle.distance_meters(UnitVector::from_point(inventory.cluster(to).location?)) / 1000.0;
                let general = usual.corrections.general(home, to).unwrap_or(usual.unmeasured);
                let rise = (rises.general(home, to).unwrap_or_default().ms + own[1].ms).max(0.0);
                let ms = (estimate_ms(km) + f64::from(general.ms + own[0].ms + rise)).max(light_ms(km));
                let networks = Some(own[0].networks.max(own[1].networks)).filter(|networks| *networks > 0);
                let (ms, networks) = ((ms * 10.0).round() / 10.0, networks.unwrap_or(general.networks));
                Some(Rtt { from, to, ms, networks, only_in: Some(country) })
            };
            let clusters = (0..).map(ClusterId).take(inventory.clusters.len());
            rows.extend(clusters.filter_map(|to| row(RttFrom::Point(spot.middle), to, Default::default())));
            for &asn in spot.carriers {
                let carrier = Home { carrier: Some(asn), ..home }.carrier();
                let mut own: BTreeMap<ClusterId, [Correction; 2]> = BTreeMap::new();
                usual.corrections.of(carrier).for_each(|(to, apart)| own.entry(to).or_default()[0] = apart);
                rises.of(carrier).for_each(|(to, rise)| own.entry(to).or_default()[1] = rise);
                let from = RttFrom::Carrier(asn.get(), spot.middle);
                of_carriers.extend(own.into_iter().filter_map(|(to, own)| row(from, to, own)));
            }
        }
    }
    of_carriers.sort_by_key(|row| Reverse(row.networks));
    rows.append(&mut of_carriers);
    rows
}
