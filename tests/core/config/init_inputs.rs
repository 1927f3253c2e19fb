//! Tests how `steerdns init` reads hard input: each is either read correctly or rejected with the candidates.

use steerdns_config::diagnostic::Severity::{Error, Note};
use steerdns_config::init::{InitLocation, input};
use steerdns_core::topology::geo::cities::{self, DataCenterCity};
use steerdns_core::topology::geo::location::GeoPoint;
use steerdns_core::topology::geo::places::{self, PlaceMatch, cloud_regions};

use crate::support::config_dir::ConfigDir;

/// Each city's airport code, and the names and locations that identify the city, separated by `|`.
const LOCATED: &[(&str, &str)] = &[
    // Cloud regions, with and without zones, providers and roles.
    ("pdx", "us-west1|us-west1-b|gcp-us-west1|US-WEST1|us-west-2|us-west-2a|aws-us-west-2-edge"),
    ("lax", "us-west2|edge-us-west2-1|us-west-2-lax-1|us-west-2-lax-1a"),
    ("sfo", "us-west-1|us_west_1|westus|West US|na-siliconvalley|na-siliconvalley-2"),
    ("chs", "us-east1|us-east1-c"),
    ("iad", "us-east-1|us-east4|eastus2|East US 2|na-ashburn|US East (N. Virginia)"),
    ("doh", "me-central1|qatarcentral"),
    ("dxb", "aws-me-central-1|me-east-1|uaenorth"),
    ("ruh", "aliyun-me-central-1"),
    ("kul", "alibaba-ap-southeast-3|aws-ap-southeast-5|ap-southeast-3-kul"),
    ("lhr", "ali-eu-west-1|europe-west2|uksouth"),
    ("ber", "europe-west10"),
    ("ghislain", "europe-west1"),
    ("cbf", "us-central1|us-central1-f"),
    ("sat", "southcentralus|south-central-us"),
    ("dsm", "centralus"),
    ("quincy", "westus2|West US 2"),
    ("hgh", "cn-hangzhou|cn-hangzhou-b|China (Hangzhou)|华东1（杭州）"),
    ("het", "cn-huhehaote"),
    ("can", "ap-guangzhou|ap-guangzhou-3"),
    ("pvg", "ap-shanghai-fsi|chinaeast2"),
    ("eze", "us-east-1-bue-1"),
    // Airport codes and cities among other words.
    ("fra", "fra1|edge-fra-02|fra-a|defra|eu-fra|fra-frankfurt|Frankfurt am Main|德国法兰克福|ＦＲＡ"),
    ("lax", "los-angeles|us-west-lax|california-lax|california-south|Southern California"),
    ("los", "los1"),
    ("las", "las-vegas-1"),
    ("can", "can|can-2|广州市"),
    ("muc", "edge-muc-1|München|Muenchen"),
    ("jfk", "new-york|nyc3|New York City|us-east-nyc"),
    ("syd", "aus-syd"),
    // States and countries.
    ("sfo", "San Jose, CA|San Jose, California|San Jose, CA, USA|san-jose-ca|美国圣何塞|圣何塞，US"),
    ("sjo", "San Jose, CR|San José, Costa Rica"),
    ("iad", "Ashburn, VA|ashburn-va"),
    ("pdx", "Portland, OR"),
    ("dfw", "Dallas, TX|Dallas, Texas, United States"),
    ("sea", "Seattle, Washington|Seattle, WA"),
    ("dca", "Washington, DC|Washington, D.C."),
    ("yyz", "Toronto, ON|Toronto, CA"),
    ("atl", "Atlanta, Georgia"),
    ("tbs", "Tbilisi, Georgia"),
    ("lhr", "London, UK|London, England"),
    ("per", "Perth, WA"),
    ("jfk", "Newark, NJ|New York, NY"),
    // Accents and other scripts.
    ("han", "Hà Nội|HÀ NỘI|Ha\u{300} No\u{323}\u{302}i"),
    ("dad", "Đà Nẵng"),
    ("sgn", "Hồ Chí Minh City|Thành phố Hồ Chí Minh|Sài Gòn|胡志明"),
    ("ist", "İstanbul"),
    ("otp", "București|Bucureşti"),
    ("cph", "København"),
    ("rix", "Rīga"),
    ("nrt", "Tōkyō|東京"),
    ("xiy", "Xī’ān"),
    ("gru", "SÃO PAULO|Sa\u{303}o Paulo"),
    ("krk", "Kraków"),
    ("svo", "Москва"),
    ("icn", "서울"),
];

/// Names that several cities have, with the airport codes of all of them.
const AMBIGUOUS: &[(&str, &str)] = &[
    ("San Jose", "sfo sjo"),
    ("san-jose-1", "sfo sjo"),
    ("圣何塞", "sjo sfo"),
    ("圣何塞市", "sjo sfo"),
    ("圣地亚哥", "scl san"),
    ("奥克兰", "akl oak"),
    ("aus-1", "aus syd"),
    ("ap-southeast-3", "cgk kul"),
    ("ap-southeast-5a", "kul cgk"),
    ("ap-southeast-6", "akl mnl"),
    ("me-central-1", "dxb ruh"),
    ("australia-southeast-1", "mel syd"),
];

/// Names that contain or resemble a known name but mean something else, separated by `|`.
const NOT_LOCATED: &str = "los-gatos|san-mateo|del-mar|new-london|per-user|mad-max|for-test|can-east|man-prod|\
    basin|super|nomad|paper|fr-a|hel-lo|fra-ams|londonderry|frankfurt-oder|santiago-de-compostela|paris-tx|\
    portland-me|dublin-ohio|melbourne-fl|vancouver-wa|Paris, TX|Portland, Maine|London, Ontario|Miami, AZ|\
    Santiago, DO|Sydney, NS|Spokane, Washington|Athens, GA|St. Petersburg, FL|uswest1|us-west-3|us-east-10|\
    us-west|europe-west-1|gcp-us-west-1|huawei-ap-southeast-1|us-east-1-acc|us-east-1-xyz-1|north-east-us|\
    dc-01|europe|www|火星|北京fra|é|,";

fn airport_codes(cities: &[&'static DataCenterCity]) -> String {
    cities.iter().map(|city| city.airport_code()).collect::<Vec<_>>().join(" ")
}

#[test]
fn exact_names_are_located_as_cluster_names_and_as_locations() {
    for (code, names) in LOCATED {
        for name in names.split('|') {
            let (_, place) =
                input::parse_cluster_name(name).unwrap_or_else(|error| panic!("{name}: {error}"));
            assert!(
                matches!(place, PlaceMatch::Found(city) if city.airport_code() == *code),
                "{name}: {place:?}"
            );
            let location = input::parse_location(name);
            assert!(
                matches!(location, Ok(InitLocation::City(city)) if city.airport_code() == *code),
                "{name}"
            );
        }
    }
}

#[test]
fn every_airport_code_alone_locates_its_city() {
    for city in places::known_cities() {
        assert_eq!(places::find_place(city.airport_code()), PlaceMatch::Found(city));
    }
}

#[test]
fn ambiguous_names_list_a_working_spelling_for_each_candidate() {
    for (name, codes) in AMBIGUOUS {
        let (key, place) = input::parse_cluster_name(name).unwrap();
        assert!(matches!(place, PlaceMatch::Ambiguous(_)), "{name}: {place:?}");
        let message = input::missing_location_message(name, &key, &place);
        assert!(message.contains(&format!("`--place {key}=")), "{message}");
        let spellings = message.split('`').skip(3).step_by(2);
        let offered: Vec<_> = spellings.filter_map(|text| places::find_place(text).city()).collect();
        assert_eq!(airport_codes(&offered), *codes, "{message}");
        assert!(input::parse_location(name).is_err(), "{name}");
    }
}

#[test]
fn part_of_a_name_does_not_locate_a_cluster() {
    for name in NOT_LOCATED.split('|') {
        let place = places::find_place(name);
        assert!(matches!(place, PlaceMatch::Unknown(_)), "{name}: {place:?}");
    }
    assert_eq!(airport_codes(&places::find_place("uswest1").candidates()), "sfo pdx");
}

#[test]
fn region_that_two_providers_have_nearby_is_read_as_aws_with_a_note() {
    assert_eq!(places::find_place("eu-west-1").city().map(|city| city.name), Some("Dublin"));
    assert!(input::assumed_region_note("eu-west-1", "eu").unwrap().contains("`--place eu=lhr`"));
    assert_eq!(input::assumed_region_note("aws-eu-west-1", "eu"), None);
}

#[test]
fn different_clusters_in_one_city_get_different_keys() {
    for (name, key) in [
        ("São Paulo", "gru"),
        ("Hà Nội", "han"),
        ("上海", "pvg"),
        ("上海2", "pvg-2"),
        ("Mumbai 1", "mumbai-1"),
        ("fra_2", "fra-2"),
        ("San Francisco", "sfo"),
        ("San Jose, CA", "san-jose-ca"),
    ] {
        assert_eq!(input::parse_cluster_name(name).unwrap().0, key);
    }
}

#[test]
fn every_region_and_city_in_the_tables_can_be_found() {
    for (provider, region, code) in cloud_regions::all_regions() {
        let city = places::find_provider_region(provider, region);
        assert_eq!(city.map(DataCenterCity::airport_code), Some(code), "{region}");
    }
    for city in places::known_cities() {
        let qualified = format!("{}, {}", city.name, city.country());
        assert_eq!(places::find_place(&qualified), PlaceMatch::Found(city));
        // `place` tries the original lookup first, which must not take the name for another city's.
        let original = cities::find_by_name(city.name);
        assert!(original.is_empty() || original.contains(&city), "{city:?}");
    }
}

/// Writes a configuration with one cluster, whose `place` is the string `place`.
fn config_with_place(place: &str) -> ConfigDir {
    let dir = ConfigDir::new("[geoip]\nbuiltin = \"countries\"\n");
    let clusters = format!(
        "[check.web]\nkind = \"tcp\"\nport = 443\n[cluster.a]\nplace = \"{place}\"\nnode.a = [\"192.0.2.11\"]\n"
    );
    dir.write_file("zones/clusters.toml", clusters);
    dir.write_file("zones/example.com.toml", "[service.play]\ncheck = \"web\"\n");
    dir
}

#[test]
fn place_keeps_its_earlier_meaning_and_accepts_the_new_names() {
    for (place, lat, lon) in [
        ("us-west1", 37.77, -122.42),
        ("uswest2", 45.52, -122.68),
        ("圣何塞", 9.93, -84.08),
        ("ap-southeast-3", -6.21, 106.85),
        ("aus", 30.27, -97.74),
        ("Hà Nội", 21.03, 105.85),
        ("San Jose, CA", 37.77, -122.42),
        ("us-central1", 41.26, -95.86),
    ] {
        let loaded = config_with_place(place).load().unwrap();
        assert_eq!(loaded.plan.inventory.clusters[0].location, GeoPoint::new(lat, lon), "{place}");
        assert!(loaded.diagnostics.iter().all(|diagnostic| diagnostic.severity == Note), "{place}");
    }
    config_with_place("us-west1").assert_diagnostic(Note, "`us-west1` is in Portland, Oregon");
    config_with_place("Paris, TX").assert_diagnostic(Error, "unknown city");
}

#[test]
fn zone_names_are_mapped_as_in_browsers() {
    for (name, expected) in [
        ("直播.example.com", Some("xn--z6ut02b.example.com")),
        ("直播。example.com", Some("xn--z6ut02b.example.com")),
        ("直播．example｡com。", Some("xn--z6ut02b.example.com")),
        ("直播１.example.com", Some("xn--1-p45bw35c.example.com")),
        ("ｌｉｖｅ.Example.com.", Some("live.example.com")),
        ("li\u{200b}ve\u{ad}.example.com", Some("live.example.com")),
        ("ﬁlm.example.com", Some("film.example.com")),
        ("MÜNCHEN.example", Some("xn--mnchen-3ya.example")),
        ("mu\u{308}nchen.example", Some("xn--mnchen-3ya.example")),
        ("faß.example", Some("xn--fa-hia.example")),
        ("XN--Z6UT02B.example.com", Some("xn--z6ut02b.example.com")),
        ("直播\u{3000}1.example.com", None),
        ("直播／a.example.com", None),
        ("\u{308}a.example.com", None),
        ("直播。。example.com", None),
    ] {
        assert_eq!(input::parse_host_name(name).ok().as_deref(), expected, "{name}");
    }
}

#[test]
fn service_lists_are_split_and_commas_in_paths_are_not() {
    let both = Some("play=http:80/healthz ingest=rtmp:1935");
    for (text, expected) in [
        ("play=http/healthz,ingest=rtmp", both),
        ("play=http/healthz, ingest=rtmp", both),
        ("play=http/healthz ingest=rtmp", both),
        ("play=http/healthz;ingest=rtmp", both),
        ("play=http/healthz，ingest=1935", both),
        ("play=http/a,b,@=https:8443/c", Some("play=http:80/a,b @=https:8443/c")),
        ("play,ingest=rtmp,", Some("play=http:80 ingest=rtmp:1935")),
        ("play=http/health,live", Some("play=http:80/health,live")),
        ("play=http/a?b=1,c=2000", Some("play=http:80/a?b=1,c=2000")),
        ("play=hls/a-audio=1,video=2000.m3u8", Some("play=hls:80/a-audio=1,video=2000.m3u8")),
        ("play=http/img,w=100/a.jpg", Some("play=http:80/img,w=100/a.jpg")),
        ("play=http/a?b=1,ingest=rtmp", None),
        ("play=http/healthz,ingest=9000", None),
        ("play=http/status;port=8080", None),
        ("play=http/healthz,ingest=rtpm", None),
        ("play=http:80,443", None),
        ("play=http,https", None),
        ("", None),
    ] {
        let found = input::parse_services(text).ok().map(|services| {
            let formatted = services.into_iter().map(|service| {
                format!(
                    "{}={}:{}{}",
                    service.name,
                    service.kind,
                    service.port,
                    service.path.unwrap_or_default()
                )
            });
            formatted.collect::<Vec<_>>().join(" ")
        });
        assert_eq!(found.as_deref(), expected, "{text}");
    }
}
