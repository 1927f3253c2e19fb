//! Amounts of traffic, in the unit of the operator's capacities.

use std::fmt;

use serde::{Serialize, Serializer};

use super::cluster::USABLE_LINK_SHARE;

/// The units of a speed, each with its size in Mbit/s, largest first.
const SPEED_UNITS: [(&str, f64); 3] = [("Tbit/s", 1e6), ("Gbit/s", 1e3), ("Mbit/s", 1.0)];

/// Serialized as its `amount`, like a capacity.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Traffic {
    pub amount: f64,
    /// Whether `amount` is in Mbit/s. Otherwise the operator chose the unit, such as viewers.
    pub is_speed: bool,
}

impl Traffic {
    /// Converts a `load`, which equals the capacity when a cluster is full. A link is full below its speed.
    pub fn from_load(load: f64, is_speed: bool) -> Traffic {
        Traffic { amount: if is_speed { load * USABLE_LINK_SHARE } else { load }, is_speed }
    }

    /// The reverse of [`Traffic::from_load`].
    pub fn to_load(self) -> f64 {
        if self.is_speed { self.amount / USABLE_LINK_SHARE } else { self.amount }
    }

    /// Returns text such as `31 of 50 Gbit/s`.
    pub fn format_out_of(self, capacity: f64) -> String {
        let capacity = Traffic { amount: capacity, ..self };
        format!("{} of {capacity}", self.format_number(capacity.unit().map_or(1.0, |(_, size)| size)))
    }

    fn unit(self) -> Option<(&'static str, f64)> {
        SPEED_UNITS.into_iter().find(|(_, size)| self.is_speed && self.amount.max(1.0) >= *size)
    }

    /// Shows a decimal only below ten.
    fn format_number(self, unit_size: f64) -> String {
        let number = self.amount / unit_size;
        let rounded = if number < 10.0 { (number * 10.0).round() / 10.0 } else { number.round() };
        // Avoid `-0`.
        rounded.abs().to_string()
    }
}

impl fmt::Display for Traffic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unit() {
            Some((name, size)) => write!(formatter, "{} {name}", self.format_number(size)),
            None => formatter.write_str(&self.format_number(1.0)),
        }
    }
}

impl Serialize for Traffic {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.amount.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speeds_get_the_largest_unit_that_fits() {
        let speed = |amount| Traffic { amount, is_speed: true };
        let texts = [0.0, 640.0, 1260.0, 42_400.0, 2_000_000.0].map(|amount| speed(amount).to_string());
        assert_eq!(texts, ["0 Mbit/s", "640 Mbit/s", "1.3 Gbit/s", "42 Gbit/s", "2 Tbit/s"]);
        assert_eq!(speed(640.0).format_out_of(50_000.0), "0.6 of 50 Gbit/s");
        assert_eq!(Traffic { amount: 5291.7, is_speed: false }.to_string(), "5292");
    }
}
