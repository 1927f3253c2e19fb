//! More cities and names for cities, their states and countries, and the words that accompany them in the
//! names of clusters.
//!
//! The names and coordinates are common knowledge, written by a language model and not copied from any table.
//! Configurations can refer to them, so never remove a name or give it a second meaning.

use crate::topology::geo::cities::{DataCenterCity, city};

/// Cities with a cloud region or a large hosting provider that the main table lacks. A city without an airport
/// has its name in place of the code.
#[rustfmt::skip]
pub(super) const MORE_CITIES: &[DataCenterCity] = &[
    city("Canberra", "AU", -35.28, 149.13, "堪培拉", "cbr"),
    city("Cardiff", "GB", 51.48, -3.18, "加的夫", "cwl"),
    city("Charleston, South Carolina", "US", 32.78, -79.93, "查尔斯顿", "chs monckscorner"),
    city("Council Bluffs", "US", 41.26, -95.86, "康瑟尔布拉夫斯", "cbf oma omaha"),
    city("Des Moines", "US", 41.59, -93.62, "得梅因", "dsm"),
    city("Falkenstein", "DE", 50.48, 12.37, "法尔肯施泰因", "falkenstein"),
    city("Heyuan", "CN", 23.74, 114.70, "河源", "heyuan"),
    city("Kraków", "PL", 50.06, 19.94, "克拉科夫", "krk cracow"),
    city("Oakland", "US", 37.80, -122.27, "奥克兰", "oak"),
    city("Quebec City", "CA", 46.81, -71.21, "魁北克城", "yqb"),
    city("Quincy, Washington", "US", 47.23, -119.85, "昆西", "quincy"),
    city("Saint-Ghislain", "BE", 50.45, 3.82, "圣吉斯兰", "ghislain stghislain"),
    city("San Antonio", "US", 29.42, -98.49, "圣安东尼奥", "sat"),
    city("Stavanger", "NO", 58.97, 5.73, "斯塔万格", "svg"),
    city("Strasbourg", "FR", 48.57, 7.75, "斯特拉斯堡", "sxb"),
    city("Turin", "IT", 45.07, 7.69, "都灵", "trn torino"),
];

/// For the airport code of a city, its local names, other airports and suburbs with data centers. A name that
/// two cities have is ambiguous: `aus` is also short for Australia.
#[rustfmt::skip]
pub(super) const OTHER_NAMES: &[(&str, &str)] = &[
    ("ath", "Athína;Αθήνα"), ("beg", "Beograd"), ("bkk", "dmk;กรุงเทพ;กรุงเทพมหานคร"), ("bru", "Bruxelles;Brussel"),
    ("can", "廣州"), ("cph", "København"), ("dfw", "dal;Fort Worth"), ("fra", "Frankfurt am Main;Frankfurt/Main"),
    ("gru", "cgh"), ("gva", "Genève;Genf"), ("het", "Huhehaote"), ("iad", "Northern Virginia;Reston;弗吉尼亚"),
    ("iah", "休斯顿"), ("icn", "gmp;서울;首爾"), ("jfk", "Newark;Secaucus;New Jersey;紐約"), ("kbp", "Київ"),
    ("kix", "itm"), ("led", "Sankt-Peterburg;Санкт-Петербург"), ("lhr", "lcy;Slough;倫敦"),
    ("lis", "Lisboa"), ("mex", "Ciudad de México;CDMX"), ("mfm", "澳門"), ("muc", "Muenchen"), ("mxp", "Milano"),
    ("nrt", "東京"), ("nue", "Nuernberg"), ("ord", "chi;mdw"), ("otp", "București"), ("pdx", "Hillsboro;The Dalles;俄勒冈"),
    ("prg", "Praha"), ("pus", "부산"), ("san", "圣地亚哥"), ("sea", "Washington State"),
    ("sfo", "Silicon Valley;Santa Clara;Fremont;Northern California;圣何塞;聖荷西;硅谷;三藩市"),
    ("sgn", "Ho Chi Minh;Thành phố Hồ Chí Minh;TP Hồ Chí Minh;HCMC"), ("sin", "sgp"), ("svo", "Moskva;Москва"),
    ("syd", "aus"), ("tpe", "臺北"), ("vie", "Wien"), ("waw", "Warszawa"), ("yul", "ymq"), ("yyz", "yto"),
    ("eze", "bue"), ("lax", "Southern California;South California;California South"), ("zrh", "Zuerich"),
];

/// The names of known cities that another city with about 50,000 people or more has in the same country.
pub(super) const SHARED_NAMES: &str = "charleston columbus fuzhou newark portland quincy";

/// States and provinces, by ISO 3166-2 code or by name, with the airport codes of their cities.
#[rustfmt::skip]
pub(super) const STATES: &[(&str, &str)] = &[
    ("AU-ACT", "cbr"), ("AU-NSW", "syd"), ("AU-QLD", "bne"), ("AU-SA", "adl"), ("AU-VIC", "mel"), ("AU-WA", "per"),
    ("BR-CE", "for"), ("BR-DF", "bsb"), ("BR-PR", "cwb"), ("BR-RJ", "gig"), ("BR-RS", "poa"), ("BR-SP", "gru"),
    ("CA-AB", "yyc"), ("CA-BC", "yvr"), ("CA-ON", "yyz"), ("CA-QC", "yul yqb"),
    ("CN-AH", "hfe"), ("CN-BJ", "pek"), ("CN-CQ", "ckg"), ("CN-FJ", "foc xmn"), ("CN-GD", "can szx heyuan"),
    ("CN-GS", "lhw"), ("CN-GX", "nng"), ("CN-GZ", "kwe"), ("CN-HA", "cgo"), ("CN-HB", "wuh"), ("CN-HE", "sjw zqz"),
    ("CN-HI", "hak"), ("CN-HL", "hrb"), ("CN-HN", "csx"), ("CN-JL", "cgq"), ("CN-JS", "nkg"), ("CN-JX", "khn"),
    ("CN-LN", "dlc she"), ("CN-NM", "het ucb"), ("CN-NX", "ningxia"), ("CN-SC", "ctu"), ("CN-SD", "tna tao"),
    ("CN-SH", "pvg"), ("CN-SN", "xiy"), ("CN-SX", "tyn"), ("CN-TJ", "tsn"), ("CN-XJ", "urc"), ("CN-XZ", "lxa"),
    ("CN-YN", "kmg"), ("CN-ZJ", "hgh"),
    ("IN-DL", "del"), ("IN-GJ", "amd"), ("IN-KA", "blr"), ("IN-MH", "bom pnq"), ("IN-TN", "maa"), ("IN-TS", "hyd"),
    ("IN-WB", "ccu"),
    ("RU-MOW", "svo"), ("RU-NVS", "ovb"), ("RU-SPE", "led"),
    ("US-AK", "anc"), ("US-AZ", "phx"), ("US-CA", "lax sfo san oak"), ("US-CO", "den"), ("US-DC", "dca"),
    ("US-FL", "mia"), ("US-GA", "atl"), ("US-HI", "hnl"), ("US-IA", "cbf dsm"), ("US-IL", "ord"), ("US-KS", "mci"),
    ("US-MA", "bos"), ("US-MI", "dtw"), ("US-MN", "msp"), ("US-MO", "mci stl"), ("US-NC", "clt"), ("US-NE", "cbf"),
    ("US-NJ", "jfk"), ("US-NV", "las"), ("US-NY", "jfk"), ("US-OH", "cmh"), ("US-OR", "pdx"), ("US-PA", "phl"),
    ("US-SC", "chs"), ("US-TN", "bna"), ("US-TX", "dfw aus iah sat"), ("US-UT", "slc"), ("US-VA", "iad"),
    ("US-WA", "sea quincy"),
    ("Bavaria", "muc nue"), ("Bayern", "muc nue"), ("England", "lhr man"), ("Hesse", "fra"), ("Hessen", "fra"),
    ("Wales", "cwl"),
];

/// The countries of the cities, separated by `|`: the ISO 3166-1 code and the names, separated by `;`.
pub(super) const COUNTRY_NAMES: &str = "AE;United Arab Emirates;UAE;阿联酋|AM;Armenia|AO;Angola|AR;Argentina|\
    AT;Austria|AU;Australia;澳大利亚|AZ;Azerbaijan|BD;Bangladesh|BE;Belgium|BG;Bulgaria|BH;Bahrain|BO;Bolivia|\
    BR;Brazil;Brasil;巴西|CA;Canada;加拿大|CD;Congo|CH;Switzerland|CI;Côte d'Ivoire;Ivory Coast|CL;Chile;智利|\
    CN;China;中国|CO;Colombia|CR;Costa Rica;哥斯达黎加|CZ;Czechia;Czech Republic|DE;Germany;Deutschland;德国|\
    DK;Denmark|DO;Dominican Republic|DZ;Algeria|EC;Ecuador|EE;Estonia|EG;Egypt|ES;Spain;España|ET;Ethiopia|\
    FI;Finland|FR;France;法国|GB;United Kingdom;UK;Great Britain;英国|GE;Georgia|GH;Ghana|GR;Greece|\
    GT;Guatemala|GU;Guam|HK;Hong Kong;China;CN;中国|HR;Croatia|HU;Hungary|ID;Indonesia;印尼;印度尼西亚|IE;Ireland|\
    IL;Israel|IN;India;印度|IQ;Iraq|IR;Iran|IS;Iceland|IT;Italy;Italia|JO;Jordan|JP;Japan;日本|KE;Kenya|\
    KH;Cambodia|KR;South Korea;Korea;韩国|KW;Kuwait|KZ;Kazakhstan|LA;Laos|LK;Sri Lanka|LT;Lithuania|\
    LU;Luxembourg|LV;Latvia|MA;Morocco|MM;Myanmar|MN;Mongolia|MO;Macau;China;CN;中国|MX;Mexico|\
    MY;Malaysia;马来西亚|NG;Nigeria|NL;Netherlands;The Netherlands;荷兰|NO;Norway|NP;Nepal|NZ;New Zealand;新西兰|\
    OM;Oman|PA;Panama|PE;Peru|PH;Philippines;菲律宾|PK;Pakistan|PL;Poland|PR;Puerto Rico|PT;Portugal|\
    PY;Paraguay|QA;Qatar|RO;Romania|RS;Serbia|RU;Russia;俄罗斯|RW;Rwanda|SA;Saudi Arabia|SE;Sweden|\
    SG;Singapore|SK;Slovakia|SN;Senegal|TH;Thailand;泰国|TN;Tunisia|TR;Turkey;Türkiye|TW;Taiwan;台湾|\
    TZ;Tanzania|UA;Ukraine|UG;Uganda|US;United States;United States of America;USA;美国|UY;Uruguay|\
    UZ;Uzbekistan|VE;Venezuela|VN;Vietnam;越南|ZA;South Africa";

/// The countries of the Middle East that have cities in the tables.
pub(super) const MIDDLE_EAST: &str = "AE BH IL IQ IR JO KW OM QA SA TR";

/// Words for the role or environment of a cluster, which may accompany a city or a cloud region.
pub(super) const ROLE_WORDS: &str = "api app az backup cache cdn cloud cluster colo core datacenter dc dev dr \
    ec edge egress finance hls idc ingest ingress lb live main media metro node nodes origin play \
    pool pop primary prod production proxy rack region relay rtmp secondary server servers site srv \
    stage staging standby stream test video vm vod vps web wl wlz www zone 机房 节点";

/// Words that may accompany a city but not a cloud region. A direction would change the region, and other
/// providers use the same region names for other locations.
pub(super) const CITY_COMPANION_WORDS: &str = "central east north northeast northwest south southeast southwest \
    west 华东 华北 华南 西南 akamai digitalocean equinix hetzner huawei ibm leaseweb linode oci oracle ovh scaleway \
    vultr";

/// Airport codes that are also common words or abbreviations. Only a number, a letter or a matching state or
/// country may accompany them: `can-2` is in Guangzhou, but `can-east` and `for-test` are not located.
pub(super) const WORDLIKE_CODES: &str = "acc add amd aus can cbr chs dad for gig gum lad led man oak san sat she \
    sub svg tun";
