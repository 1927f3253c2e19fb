//! Reads country shapes from the TopoJSON files of world-atlas.

use std::collections::BTreeMap;

use serde_json::Value;

/// A closed polygon outline, as (longitude, latitude) pairs in degrees.
pub(crate) type PolygonRing = Vec<(f64, f64)>;

/// Maps numeric country codes to two-letter codes, given codes.json of i18n-iso-countries.
pub(crate) fn codes_by_number(codes: &Value) -> BTreeMap<&str, &str> {
    let rows = codes.as_array().unwrap().iter();
    rows.map(|row| (row[2].as_str().unwrap(), row[0].as_str().unwrap())).collect()
}

/// Returns every polygon with its country code. A polygon is its outer ring followed by its holes.
pub(crate) fn country_polygons<'a>(
    atlas: &'a Value,
    codes: &BTreeMap<&str, &'a str>,
) -> Vec<(&'a str, Vec<PolygonRing>)> {
    let arcs: Vec<PolygonRing> =
        atlas["arcs"].as_array().unwrap().iter().map(|arc| decode_arc(arc, &atlas["transform"])).collect();
    let mut all = Vec::new();
    for shape in atlas["objects"]["countries"]["geometries"].as_array().unwrap() {
        let kosovo = (shape["properties"]["name"] == "Kosovo").then_some("XK"); // Kosovo has no numeric code.
        let Some(code) = kosovo.or_else(|| codes.get(shape["id"].as_str()?).copied()) else { continue };
        let polygons = match shape["type"].as_str().unwrap() {
            "Polygon" => vec![&shape["arcs"]],
            _ => shape["arcs"].as_array().unwrap().iter().collect(),
        };
        let rings = |polygon: &Value| -> Vec<PolygonRing> {
            polygon.as_array().unwrap().iter().map(|arc_indexes| build_ring(arc_indexes, &arcs)).collect()
        };
        all.extend(polygons.into_iter().map(|polygon| (code, rings(polygon))));
    }
    all
}

/// Decodes an arc into points in degrees. Its positions are quantized and delta-encoded (TopoJSON §2.1.3).
fn decode_arc(arc: &Value, transform: &Value) -> PolygonRing {
    let (mut x, mut y) = (0.0, 0.0);
    let number = |value: &Value| value.as_f64().unwrap();
    let (scale, translate) = (&transform["scale"], &transform["translate"]);
    let point = |delta: &Value| {
        (x, y) = (x + number(&delta[0]), y + number(&delta[1]));
        (x * number(&scale[0]) + number(&translate[0]), y * number(&scale[1]) + number(&translate[1]))
    };
    arc.as_array().unwrap().iter().map(point).collect()
}

/// Joins the arcs with the given indexes into a ring. The index `!n` means arc `n` reversed.
fn build_ring(arc_indexes: &Value, arcs: &[PolygonRing]) -> PolygonRing {
    let arc = |number: &Value| match number.as_i64().unwrap() {
        forward @ 0.. => arcs[forward as usize].clone(),
        backward => arcs[!backward as usize].iter().rev().copied().collect(),
    };
    arc_indexes.as_array().unwrap().iter().flat_map(arc).collect()
}
