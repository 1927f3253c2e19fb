//! Looks up measured round-trip times for a client.

use std::collections::HashMap;

use super::marks::Mark;
use super::rules::{Policy, RttFrom};
use crate::places::cluster::ClusterId;
use crate::places::geo::location::{Country, GeoLocation, GeoPoint, Subdivision};

/// A measured point counts for places within this distance.
const POINT_KM: f64 = 400.0;
/// The most degrees of latitude between two places within [`POINT_KM`]; a degree is 111.2 km.
const POINT_LAT: f64 = 3.7;

/// A row: its cluster's index among the candidates, and its own index in [`Policy::rtt`].
type Row = (usize, u32);

/// The rows of a policy's RTT table, by the origin of the measurement.
#[derive(Debug)]
pub(super) struct Measured {
    candidates: Vec<ClusterId>,
    asns: HashMap<u32, Vec<Row>>,
    subdivisions: HashMap<Subdivision, Vec<Row>>,
    countries: HashMap<Country, Vec<Row>>,
    points: HashMap<Reach, Points>,
}

/// The clients to whom a point applies: those of an autonomous system, and of a country; `None`: of any.
type Reach = (Option<u32>, Option<Country>);

/// Measured points with their rows, sorted by latitude.
#[derive(Debug)]
struct Points(Vec<(GeoPoint, Vec<Row>)>);

impl Measured {
    /// Collects the rows whose cluster is among `candidates`.
    pub(super) fn new(policy: &Policy, candidates: &[ClusterId]) -> Measured {
        let position: HashMap<ClusterId, usize> =
            candidates.iter().enumerate().map(|(position, &id)| (id, position)).collect();
        let mut measured = Measured {
            candidates: candidates.to_vec(),
            asns: HashMap::new(),
            subdivisions: HashMap::new(),
            countries: HashMap::new(),
            points: HashMap::new(),
        };
        let mut at_points: HashMap<Reach, Vec<(GeoPoint, Row)>> = HashMap::new();
        for (number, row) in (0..).zip(&policy.rtt) {
            let Some(&position) = position.get(&row.to) else { continue };
            let row_of = (position, number);
            match row.from {
                RttFrom::Prefix(_) => {} // The client's Mark holds them.
                RttFrom::Carrier(asn, point) => {
                    at_points.entry((Some(asn), row.only_in)).or_default().push((point, row_of))
                }
                RttFrom::Asn(asn) => measured.asns.entry(asn).or_default().push(row_of),
                RttFrom::Subdivision(part) => measured.subdivisions.entry(part).or_default().push(row_of),
                RttFrom::Country(country) => measured.countries.entry(country).or_default().push(row_of),
                RttFrom::Point(point) => {
                    at_points.entry((None, row.only_in)).or_default().push((point, row_of))
                }
            }
        }
        measured.points = at_points.into_iter().map(|(reach, rows)| (reach, Points::new(rows))).collect();
        measured
    }

    /// Finds for each candidate the row that applies to a client, by longest prefix, else the carrier's nearest point, ASN, subdivision,
    /// country, nearest point. Returns whether there is any.
    pub(super) fn rows(&self, place: &GeoLocation, mark: &Mark, rows: &mut Vec<Option<u32>>) -> bool {
        rows.clear();
        rows.resize(self.candidates.len(), None);
        let mut is_known = false;
        let mut lay = |position: usize, row| {
            rows[position] = Some(row);
            is_known = true;
        };
        // From the least specific origin to the most specific one, so that later ones override. Of equal ones, the first row of
        // the file is written last.
        let mut lay_all = |known: Option<&Vec<Row>>| {
            known.into_iter().flatten().rev().for_each(|&(position, row)| lay(position, row));
        };
        self.near(place, None).for_each(|near| lay_all(Some(near)));
        lay_all(place.country.and_then(|country| self.countries.get(&country)));
        lay_all(place.subdivision.and_then(|part| self.subdivisions.get(&part)));
        lay_all(place.asn.and_then(|asn| self.asns.get(&asn)));
        if place.asn.is_some() {
            self.near(place, place.asn).for_each(|near| lay_all(Some(near)));
        }
        for &(cluster, row) in &mark.rows {
            if let Some(position) = self.candidates.iter().position(|&id| id == cluster) {
                lay(position, row);
            }
        }
        is_known
    }

    /// The rows of the points around a client, for one autonomous system or for all. Those of the client's country come last, so they hold.
    fn near(&self, place: &GeoLocation, asn: Option<u32>) -> impl Iterator<Item = &Vec<Row>> {
        let countries = std::iter::once(None).chain(place.country.map(Some));
        let around = countries.filter_map(move |country| place.point.zip(self.points.get(&(asn, country))));
        around.flat_map(|(client, points)| points.near(client))
    }
}

impl Points {
    fn new(mut rows: Vec<(GeoPoint, Row)>) -> Points {
        rows.sort_by(|(a, _), (b, _)| a.lat().total_cmp(&b.lat()).then(a.lon().total_cmp(&b.lon())));
        let together = rows.chunk_by(|a, b| a.0 == b.0);
        Points(together.map(|rows| (rows[0].0, rows.iter().map(|row| row.1).collect())).collect())
    }

    /// The rows of the points around a client, the farthest point first.
    fn near(&self, client: GeoPoint) -> impl Iterator<Item = &Vec<Row>> {
        let Points(points) = self;
        let from = points.partition_point(|(point, _)| point.lat() < client.lat() - POINT_LAT);
        let band = points[from..].iter().take_while(|(point, _)| point.lat() <= client.lat() + POINT_LAT);
        let mut near: Vec<(f64, &Vec<Row>)> = band
            .map(|(point, rows)| (point.distance_km(client), rows))
            .filter(|(distance, _)| *distance <= POINT_KM)
            .collect();
        near.sort_by(|a, b| b.0.total_cmp(&a.0));
        near.into_iter().map(|near| near.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::geo::location::Prefix;
    use crate::steering::marks::tests::policy;
    use crate::steering::rules::Rtt;

    /// The time to cluster 0, in ms, that applies to a client in Kuala Lumpur, given these rows.
    fn ms(rows: &[(RttFrom, f64)]) -> Option<f64> {
        let mut policy = policy(1);
        policy.rtt = rows.iter().map(|&(from, ms)| Rtt::new(from, ClusterId(0), ms)).collect();
        let place = GeoLocation {
            country: Country::parse("MY"),
            subdivision: Subdivision::parse("MY-14"),
            point: GeoPoint::new(3.139, 101.687),
            asn: Some(64500),
            ..GeoLocation::default()
        };
        let mut found = Vec::new();
        let mark = Mark::at(&policy, [192, 0, 2, 1].into());
        Measured::new(&policy, &policy.clusters).rows(&place, &mark, &mut found);
        found[0].map(|row| policy.rtt[row as usize].ms)
    }

    #[test]
    fn the_closest_word_about_a_client_holds() {
        let words = [
            (RttFrom::Prefix(Prefix::parse("192.0.2.0/24").unwrap()), 1.0),
            (RttFrom::Prefix(Prefix::parse("192.0.0.0/16").unwrap()), 2.0),
            (RttFrom::Carrier(64500, GeoPoint::new(3.0, 101.4).unwrap()), 2.5),
            (RttFrom::Carrier(64500, GeoPoint::new(2.19, 102.25).unwrap()), 2.7),
            (RttFrom::Asn(64500), 3.0),
            (RttFrom::Subdivision(Subdivision::parse("MY-14").unwrap()), 4.0),
            (RttFrom::Country(Country::parse("MY").unwrap()), 5.0),
            (RttFrom::Point(GeoPoint::new(3.0, 101.4).unwrap()), 6.0),
            (RttFrom::Point(GeoPoint::new(2.19, 102.25).unwrap()), 7.0),
        ];
        for at in 0..words.len() {
            let mut weaker = words[at..].to_vec();
            weaker.reverse();
            assert_eq!(ms(&weaker), Some(words[at].1));
        }
    }

    #[test]
    fn a_point_beyond_four_hundred_kilometres_says_nothing() {
        let east = |km: f64| RttFrom::Point(GeoPoint::new(3.139, 101.687 + km / 111.02).unwrap());
        assert_eq!(ms(&[(east(399.0), 6.0)]), Some(6.0));
        assert_eq!(ms(&[(east(401.0), 6.0)]), None);
        let north = |km: f64| RttFrom::Point(GeoPoint::new(3.139 + km / 111.2, 101.69).unwrap());
        assert_eq!((ms(&[(north(399.0), 6.0)]), ms(&[(north(401.0), 6.0)])), (Some(6.0), None));
        let of_carrier = |asn, km: f64| {
            ms(&[(RttFrom::Carrier(asn, GeoPoint::new(3.139 + km / 111.2, 101.69).unwrap()), 6.0)])
        };
        assert_eq!(
            [of_carrier(64500, 399.0), of_carrier(64500, 401.0), of_carrier(64501, 0.0)],
            [Some(6.0), None, None]
        );
    }

    #[test]
    fn other_networks_and_countries_say_nothing() {
        assert_eq!(ms(&[(RttFrom::Asn(64501), 1.0)]), None);
        assert_eq!(ms(&[(RttFrom::Country(Country::parse("SG").unwrap()), 1.0)]), None);
    }
}
