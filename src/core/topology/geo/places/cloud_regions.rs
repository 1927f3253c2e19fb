//! The regions of the large cloud providers, each with a city within about 300 km of its data centers.
//!
//! The table was written by a language model from the providers' published region names.

use super::{city_by_code, extend_unique};
use crate::topology::geo::cities::DataCenterCity;

/// A cloud provider whose region names are built in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloudProvider {
    /// Amazon Web Services, with names such as `us-west-1`.
    Aws,
    /// Google Cloud, with names such as `us-west1`.
    Google,
    /// Microsoft Azure, with names such as `westus` or `West US`.
    Azure,
    /// Alibaba Cloud, which uses some of AWS's names for other locations.
    Alibaba,
    /// Tencent Cloud, with names such as `ap-guangzhou`.
    Tencent,
}

/// Each provider's regions, as `region:city`, where the city is identified by its main airport. AWS is first.
const REGIONS: [(CloudProvider, &str); 5] = [
    (
        CloudProvider::Aws,
        "af-south-1:cpt ap-east-1:hkg ap-east-2:tpe ap-northeast-1:nrt ap-northeast-2:icn ap-northeast-3:kix \
         ap-south-1:bom ap-south-2:hyd ap-southeast-1:sin ap-southeast-2:syd ap-southeast-3:cgk \
         ap-southeast-4:mel ap-southeast-5:kul ap-southeast-6:akl ap-southeast-7:bkk ca-central-1:yul \
         ca-west-1:yyc cn-north-1:pek cn-northwest-1:ningxia eu-central-1:fra eu-central-2:zrh \
         eu-north-1:arn eu-south-1:mxp eu-south-2:zaz eu-west-1:dub eu-west-2:lhr eu-west-3:cdg \
         eusc-de-east-1:ber il-central-1:tlv me-central-1:dxb me-south-1:bah mx-central-1:qro sa-east-1:gru \
         us-east-1:iad us-east-2:cmh us-gov-east-1:cmh us-gov-west-1:pdx us-west-1:sfo us-west-2:pdx",
    ),
    (
        CloudProvider::Google,
        "africa-south1:jnb asia-east1:tpe asia-east2:hkg asia-northeast1:nrt asia-northeast2:kix \
         asia-northeast3:icn asia-south1:bom asia-south2:del asia-southeast1:sin asia-southeast2:cgk \
         asia-southeast3:bkk australia-southeast1:syd australia-southeast2:mel europe-central2:waw \
         europe-north1:hel europe-north2:arn europe-southwest1:mad europe-west1:ghislain europe-west2:lhr \
         europe-west3:fra europe-west4:ams europe-west6:zrh europe-west8:mxp europe-west9:cdg \
         europe-west10:ber europe-west12:trn me-central1:doh me-central2:dmm me-west1:tlv \
         northamerica-northeast1:yul northamerica-northeast2:yyz northamerica-south1:qro \
         southamerica-east1:gru southamerica-west1:scl us-central1:cbf us-east1:chs us-east4:iad \
         us-east5:cmh us-south1:dfw us-west1:pdx us-west2:lax us-west3:slc us-west4:las",
    ),
    (
        CloudProvider::Azure,
        "australiacentral:cbr australiacentral2:cbr australiaeast:syd australiasoutheast:mel austriaeast:vie \
         belgiumcentral:bru brazilsouth:gru brazilsoutheast:gig canadacentral:yyz canadaeast:yqb \
         centralindia:pnq centralus:dsm chilecentral:scl chinaeast:pvg chinaeast2:pvg chinaeast3:nkg \
         chinanorth:pek chinanorth2:pek chinanorth3:zqz denmarkeast:cph eastasia:hkg eastus:iad eastus2:iad \
         francecentral:cdg francesouth:mrs germanynorth:ber germanywestcentral:fra indonesiacentral:cgk \
         israelcentral:tlv italynorth:mxp japaneast:nrt japanwest:kix koreacentral:icn koreasouth:pus \
         malaysiawest:kul mexicocentral:qro newzealandnorth:akl northcentralus:ord northeurope:dub \
         norwayeast:osl norwaywest:svg polandcentral:waw qatarcentral:doh southafricanorth:jnb \
         southafricawest:cpt southcentralus:sat southeastasia:sin southindia:maa spaincentral:mad \
         swedencentral:arn swedensouth:cph switzerlandnorth:zrh switzerlandwest:gva taiwannorth:tpe \
         uaecentral:auh uaenorth:dxb uksouth:lhr ukwest:cwl westcentralus:den westeurope:ams westindia:bom \
         westus:sfo westus2:quincy westus3:phx",
    ),
    (
        CloudProvider::Alibaba,
        "ap-northeast-1:nrt ap-northeast-2:icn ap-south-1:bom ap-southeast-1:sin ap-southeast-2:syd \
         ap-southeast-3:kul ap-southeast-5:cgk ap-southeast-6:mnl ap-southeast-7:bkk ap-southeast-8:jhb \
         cn-beijing:pek cn-chengdu:ctu cn-fuzhou:foc cn-guangzhou:can cn-hangzhou:hgh cn-heyuan:heyuan \
         cn-hongkong:hkg cn-huhehaote:het cn-nanjing:nkg cn-qingdao:tao cn-shanghai:pvg cn-shenzhen:szx \
         cn-wuhan-lr:wuh cn-wulanchabu:ucb cn-zhangjiakou:zqz cn-zhengzhou-jva:cgo eu-central-1:fra \
         eu-west-1:lhr me-central-1:ruh me-east-1:dxb na-south-1:qro us-east-1:iad us-southeast-1:atl \
         us-west-1:sfo",
    ),
    (
        CloudProvider::Tencent,
        "ap-bangkok:bkk ap-beijing:pek ap-beijing-fsi:pek ap-chengdu:ctu ap-chongqing:ckg ap-guangzhou:can \
         ap-hongkong:hkg ap-jakarta:cgk ap-mumbai:bom ap-nanjing:nkg ap-seoul:icn ap-shanghai:pvg \
         ap-shanghai-fsi:pvg ap-shenzhen-fsi:szx ap-singapore:sin ap-taipei:tpe ap-tokyo:nrt \
         eu-frankfurt:fra eu-moscow:svo me-saudi-arabia:ruh na-ashburn:iad na-siliconvalley:sfo \
         na-toronto:yyz sa-saopaulo:gru",
    ),
];

impl CloudProvider {
    /// Returns the provider that a lowercase word in a cluster's name stands for, such as `gcp`.
    pub(super) fn from_word(word: &str) -> Option<CloudProvider> {
        Some(match word {
            "aws" | "amazon" | "ec2" => CloudProvider::Aws,
            "gcp" | "gce" | "google" => CloudProvider::Google,
            "azure" => CloudProvider::Azure,
            "ali" | "alibaba" | "alicloud" | "aliyun" | "阿里云" => CloudProvider::Alibaba,
            "qcloud" | "tencent" | "tencentcloud" | "腾讯云" => CloudProvider::Tencent,
            _ => return None,
        })
    }
}

/// Iterates over all known cloud regions: the provider, the region's name, and the airport code of its city.
pub fn all_regions() -> impl Iterator<Item = (CloudProvider, &'static str, &'static str)> {
    REGIONS.into_iter().flat_map(|(provider, regions)| {
        let entries = regions.split_whitespace().filter_map(|entry| entry.split_once(':'));
        entries.map(move |(region, code)| (provider, region, code))
    })
}

/// Returns the cities of the cloud regions whose name is exactly `words`, with AWS's first. The last word may
/// end in the letter of an availability zone, as in `us-east-1a`. If `provider` is set, only its regions
/// count.
pub(super) fn find_exact(words: &[String], provider: Option<CloudProvider>) -> Vec<&'static DataCenterCity> {
    let zone = words.join("-");
    let is_numbered = |name: &&str| name.ends_with(|c: char| c.is_ascii_digit());
    let name = zone.strip_suffix(|c: char| c.is_ascii_lowercase()).filter(is_numbered).unwrap_or(&zone);
    // Azure writes its names both with and without spaces.
    let azure_name = name.replace('-', "");
    let matches = all_regions().filter(|(owner, region, _)| {
        let wanted = if *owner == CloudProvider::Azure { azure_name.as_str() } else { name };
        *region == wanted && provider.is_none_or(|provider| provider == *owner)
    });
    let mut cities = Vec::new();
    extend_unique(&mut cities, matches.map(|(_, _, code)| city_by_code(code)));
    cities
}

/// Returns the cities of the cloud regions, with names that end in a number, that `words` would name if
/// hyphens and the provider did not matter: `uswest1` resembles both `us-west-1` and `us-west1`.
pub(super) fn find_similar(words: &[String]) -> Vec<&'static DataCenterCity> {
    let others = words.iter().filter(|word| CloudProvider::from_word(word).is_none());
    let joined: String = others.map(String::as_str).collect();
    let mut cities = Vec::new();
    if joined.ends_with(|c: char| c.is_ascii_digit()) {
        let is_similar = |region: &str| region.chars().filter(|c| *c != '-').eq(joined.chars());
        let matches = all_regions().filter(|(_, region, _)| is_similar(region));
        extend_unique(&mut cities, matches.map(|(_, _, code)| city_by_code(code)));
    }
    cities
}
