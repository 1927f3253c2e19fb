//! Tests `steerdns learn` with the log formats of common programs. Each format either gives the same table as
//! the standard format, or is rejected with a message that names the flag to use.
//!
//! In the templates, `$ip` is the client's address, `$cluster` the cluster, and `$s`, `$ms`, `$us` and `$ns`
//! the RTT in that unit. Lines before the last one are written once, at the top of the log. All timestamps are
//! the same instant.

use crate::learn::run_learn;
use crate::support::fixture::ServerFixture;

const STANDARD: &str = "1700000000,$ip,$cluster,$us";

/// Formats that are read without flags, including their timestamps: a name and a template.
#[rustfmt::skip]
const DATED: &[(&str, &str)] = &[
    ("nginx $msec", "1700000000.123,$ip,$cluster,$us"),
    ("nginx $time_iso8601", "2023-11-15T06:13:20+08:00,$ip,$cluster,$us"),
    ("nginx $time_local, east", "15/Nov/2023:06:13:20 +0800,$ip,$cluster,$us"),
    ("nginx $time_local, west", "14/Nov/2023:17:13:20 -0500,$ip,$cluster,$us"),
    ("nginx $time_local, UTC", "14/Nov/2023:22:13:20 +0000,$ip,$cluster,$us"),
    ("nginx with tabs", "1700000000.123\t$ip\t$cluster\t$us"),
    ("nginx with spaces", "[15/Nov/2023:06:13:20 +0800] $ip $cluster $us"),
    ("nginx with bars", "1700000000.123|$ip|$cluster|$us"),
    ("nginx without a cluster", "1700000000.123,$ip,$us"),
    ("nginx on a dual-stack socket", "1700000000.123,::ffff:$ip,$cluster,$us"),
    ("nginx combined with keys", r#"$ip - - [15/Nov/2023:06:13:20 +0800] "GET /a.ts?rtt=5 HTTP/1.1" 200 51234 "-" "Mozilla/5.0 (KHTML, like Gecko)" rt=0.004 rtt=$us rttvar=900"#),
    ("nginx escape=json", r#"{"time_local":"15/Nov/2023:06:13:20 +0800","remote_addr":"$ip","request_time":"0.004","tcpinfo_rtt":"$us","tcpinfo_rttvar":"900"}"#),
    ("nginx LTSV", "time:15/Nov/2023:06:13:20 +0800\tremote_addr:$ip\tstatus:200\trtt:$us"),
    ("nginx through rsyslog", "2023-11-14T22:13:21.5+00:00 edge nginx: 15/Nov/2023:06:13:20 +0800,$ip,$cluster,$us"),
    ("Apache %t", "[14/Nov/2023:17:13:20 -0500],$ip,$cluster,$us"),
    ("Apache %{msec}t", "1700000000123,$ip,$cluster,$us"),
    ("Apache %{usec}t", "1700000000123456 $ip $cluster $us"),
    ("HAProxy through syslog", "Nov 14 22:13:20 lb haproxy[9]: 1700000000,$ip,$cluster,$us"),
    ("HAProxy RFC 5424 with ports", "<134>1 2023-11-14T22:13:20Z lb haproxy 9 - - 1700000000,$ip:52314,$cluster,$us"),
    ("HAProxy dual-stack with ports", "1700000000,::ffff:$ip:52314,$cluster,$us"),
    ("HAProxy %T", "14/Nov/2023:22:13:20 +0000,$ip,$cluster,$us"),
    ("HAProxy with a unit", "1700000000,$ip,$cluster,$msms"),
    ("HAProxy JSON through syslog", r#"Nov 14 22:13:20 lb haproxy[9]: {"ts":1700000000,"client_ip":"$ip","client_port":52314,"rtt_ms":$ms}"#),
    ("Envoy text", "[2023-11-14T22:13:20.310Z] $ip:52314 $cluster $us"),
    ("Envoy JSON", r#"{"start_time":"2023-11-14T22:13:20.310Z","downstream_remote_address":"$ip:52314","upstream_cluster":"origin","duration":4,"rtt_ms":$ms}"#),
    ("Caddy with an appended field", r#"{"level":"info","ts":1700000000.52,"msg":"handled request","request":{"remote_ip":"$ip","client_ip":"192.0.2.1","headers":{"Accept":["*/*"]}},"duration":0.004,"rtt":"$msms"}"#),
    ("Go logfmt", r#"time=2023-11-14T22:13:20.000Z level=INFO msg="served a segment, cached" remote_addr=$ip:52314 cluster=$cluster rtt=$msms"#),
    ("Java", "2023-11-14T22:13:20.123Z,/$ip:52314,$cluster,$us"),
    ("Cloudflare Logpush", r#"{"ClientIP":"$ip","ClientTCPRTTMs":$ms,"EdgeColoCode":"AMS","EdgeStartTimestamp":1700000000123000000,"OriginIP":"192.0.2.1"}"#),
    ("Fastly JSON", r#"{"timestamp":"2023-11-14T22:13:20+0000","client_ip":"$ip","pop":"QPG","client":{"socket":{"tcpi_rtt":$us}}}"#),
    ("Google Cloud JSON", r#"{"timestamp":"2023-11-14T22:13:20.1Z","httpRequest":{"remoteIp":"$ip","latency":"0.004s"},"jsonPayload":{"rtt":"$ss"}}"#),
    ("W3C with tabs", "#Version: 1.0\n#Fields: date time c-ip sc-bytes tcp-rtt time-taken\n2023-11-14\t22:13:20\t$ip\t51234\t$us\t0.004"),
    ("W3C with spaces", "#Fields: date time s-ip c-ip rtt-ms sc-status\n2023-11-14 22:13:20 192.0.2.1 $ip $ms 200"),
    ("Docker", r#"{"log":"1700000000.123,$ip,$cluster,$us\n","stream":"stdout","time":"2023-11-14T22:13:20.2Z"}"#),
    ("Docker with tabs", r#"{"log":"1700000000\t$ip\t$cluster\t$us\r\n","stream":"stdout"}"#),
    ("Docker around JSON", r#"{"log":"{\"msec\":\"1700000000.123\",\"remote_addr\":\"$ip\",\"rtt\":\"$us\"}\n","stream":"stdout"}"#),
    ("Docker Compose", "edge-1  | 1700000000.123,$ip,$cluster,$us"),
    ("CRI", "2023-11-14T22:13:20.2Z stdout F 1700000000.123,$ip,$cluster,$us"),
    ("CRI around JSON", r#"2023-11-14T22:13:20.2Z stdout F {"time":"2023-11-14T22:13:20Z","ip":"$ip","cluster":"$cluster","rtt_us":$us}"#),
    ("journalctl -o json", r#"{"__REALTIME_TIMESTAMP":"1700000000200000","_PID":"9","MESSAGE":"1700000000,$ip,$cluster,$us"}"#),
    ("Filebeat", r#"{"@timestamp":"2023-11-14T22:13:25Z","host":{"ip":"192.0.2.1"},"message":"1700000000,$ip,$cluster,$us"}"#),
    ("header of the standard format", "time,address,cluster,microseconds\n1700000000,$ip,$cluster,$us"),
    ("header with unknown names", "when,client,region,latency\n1700000000,$ip,$cluster,$us"),
    ("header with a unit as a name", "time,ip,cluster,ms\n1700000000,$ip,$cluster,$ms"),
    ("header with extra columns", "rtt_ns,url,client_ip,agent,cluster,timestamp,bytes\n$ns,/a#b,$ip,\"VLC, 3\",$cluster,1700000000,51234"),
    ("Excel with a title", "\u{feff}Latency export,,,\r\nTime,Client IP,Site,RTT (ms)\r\n2023-11-14T22:13:20Z,$ip,$cluster,$ms\r"),
    ("Excel with decimal commas", "sep=;\r\nZeit;IP;Cluster;RTT [ms];\r\n1700000000;$ip;$cluster;$ms,0;\r"),
    ("BigQuery export", "timestamp,client_ip,cluster,rtt_seconds\n2023-11-14 22:13:20.123 UTC,$ip,$cluster,$s"),
    ("ClickHouse TSV with an empty last column", "ts\tip\tcluster\trtt_us\treferer\n1700000000\t$ip\t$cluster\t$us\t"),
    ("Athena CSV", "\"time\",\"client_ip\",\"rtt\",\"cluster\"\n\"1700000000\",\"$ip\",\"$us\",\"$cluster\""),
];

/// Formats whose RTTs are read without flags, but not their timestamps: a name, a template, and the flags that
/// a warning suggests for the timestamps, if any.
#[rustfmt::skip]
const UNDATED: &[(&str, &str, &str)] = &[
    ("address and RTT", "$ip $us", ""),
    ("HAProxy with spaces", "Nov 14 22:13:20 lb haproxy[9]: $ip:52314 $cluster $us", ""),
    ("MediaMTX", r#"{"itemCount":1,"pageCount":1,"items":[{"remoteAddr":"$ip:5000","msRTT":$ms}]}"#, ""),
    ("HAProxy %t", "15/Nov/2023:06:13:20.123,$ip,$cluster,$us", "--utc-offset +08:00"),
    ("SQL export", "time,ip,cluster,rtt\n2023-11-14 17:13:20,$ip,$cluster,$us", "--utc-offset -05:00"),
    ("Go log", "2023/11/14 22:13:20 $ip $cluster $us", "--utc-offset UTC"),
    ("Excel dates", "time,utc,ip,cluster,rtt\n11/12/2023 22:13,1700000000,$ip,$cluster,$us", "--columns time=utc"),
];

/// Formats that are rejected: a name, a template, part of the message, and the flags that read the log, if
/// it has RTTs.
#[rustfmt::skip]
const REJECTED: &[(&str, &str, &str, &str)] = &[
    ("HAProxy in milliseconds", "1700000000,$ip,$cluster,$ms", "--unit fra=ms", "--unit ms"),
    ("seconds", "1700000000,$ip,$cluster,$s", "--unit fra=s", "--unit s"),
    ("Go in nanoseconds", "1700000000,$ip,$cluster,$ns", "--unit fra=ns", "--unit sin=ns --unit fra=ns"),
    ("JSON in milliseconds", r#"{"ts":1700000000,"ip":"$ip","rtt":$ms}"#, "--unit fra=ms", "--unit ms"),
    ("header with the wrong unit", "ts,ip,rtt_ms\n1700000000,$ip,$us", "--unit fra=us", "--unit us"),
    ("nginx combined", r#"$ip - - [15/Nov/2023:06:13:20 +0800] "GET / HTTP/1.1" 200 51234 "-" "VLC/3 (a, b)" $us"#, "--columns", "--columns address=1,time=4,rtt=-1"),
    ("nginx with the RTT's variance", "1700000000,$ip,$cluster,$us,9000", "--columns", "--columns time=1,address=2,cluster=3,rtt=4"),
    ("nginx with a size at the end", "1700000000,$ip,$us,51234", "--columns", "--columns time=1,address=2,rtt=3"),
    ("nginx with the address first", "$ip,1700000000,$cluster,$us", "--columns", "--columns address=1,time=2,cluster=3,rtt=4"),
    ("nginx with a status first", "200,$ip,$cluster,$us", "--columns time=none", "--columns time=none"),
    ("nginx with a forwarded address", "1700000000,$ip,192.0.2.1,$cluster,$us", "--columns", "--columns time=1,address=2,cluster=4,rtt=5"),
    ("nginx with a hostname", "1700000000,$ip,edge-7,$us", "--columns cluster=none", "--columns cluster=none"),
    ("Apache common", r#"$ip - - [14/Nov/2023:17:13:20 -0500] "GET / HTTP/1.1" 200 51234"#, "--columns", ""),
    ("Apache vhost_combined", r#"a.example:443 $ip - - [14/Nov/2023:17:13:20 -0500] "GET /\"a b HTTP/1.1" 200 5 "-" "VLC" rtt=$us"#, "--columns address=", "--columns address=2,time=5"),
    ("HAProxy httplog", r#"Nov 14 22:13:20 lb haproxy[9]: $ip:52314 [14/Nov/2023:22:13:20.123] web edge/a 0/0/1/2/3 200 51234 - - ---- 1/1/0/0/0 0/0 "GET / HTTP/1.1" $ms"#, "--columns", "--columns address=6,time=7,rtt=-1 --unit ms --utc-offset UTC"),
    ("Envoy default", r#"[2023-11-14T22:13:20.310Z] "GET / HTTP/2" 200 - 0 51234 4 3 "$ip" "VLC" "id" "a.example" "192.0.2.1:80""#, "--columns", ""),
    ("Caddy default", r#"{"ts":1700000000.52,"msg":"handled request","request":{"remote_ip":"$ip"},"duration":0.125,"size":51234}"#, "--columns rtt=", ""),
    ("Traefik with its own key", r#"{"time":"2023-11-14T22:13:20Z","ClientAddr":"$ip:52314","Duration":4000000,"tcp":{"smoothed":$us}}"#, "`tcp.smoothed`", "--columns rtt=tcp.smoothed"),
    ("JSON with only an upstream RTT", r#"{"ip":"$ip","upstream":{"rtt":$us}}"#, "--columns rtt=", ""),
    ("JSON with two addresses", r#"{"ts":1700000000,"client_ip":"192.0.2.1","src_ip":"$ip","rtt":$us}"#, "--columns address=", "--columns address=src_ip"),
    ("CloudFront", "#Fields: date time x-edge-location sc-bytes c-ip time-taken\n2023-11-14\t22:13:20\tSIN2-C1\t51234\t$ip\t0.125", "--columns rtt=", ""),
    ("header that ends with a size", "time,ip,cluster,bytes_sent\n1700000000,$ip,$cluster,51234", "--columns rtt=", ""),
    ("header that ends with a duration", "time,ip,cluster,request_time_us\n1700000000,$ip,$cluster,$us", "--columns rtt=", ""),
    ("header that ends with a count", "ts,ip,avg_rtt,requests\n1700000000,$ip,$us,251234", "--columns rtt=", "--columns rtt=avg_rtt"),
    ("header that ends with an ASN", "ts,ip,asn\n1700000000,$ip,255836", "--columns rtt=", ""),
    ("header with two unknown numbers", "ts,ip,latency_ms,n\n1700000000,$ip,$ms,251234", "a number in place of the cluster", "--columns rtt=latency_ms"),
    ("nginx with the server's address", "1700000000,$ip,192.0.2.1,$us", "several possible client address", "--columns time=1,address=2,rtt=4"),
    ("header with two RTTs", "ts,ip,rtt,srtt,cluster\n1700000000,$ip,999000,$us,$cluster", "--columns rtt=", "--columns rtt=srtt"),
    ("header in Chinese", "延迟,地址,集群\n$us,$ip,$cluster", "--columns", "--columns rtt=延迟,address=地址,cluster=集群"),
    ("JSON array", "[\n{\"ip\":\"$ip\",\"rtt\":$us},", "jq -c '.[]'", ""),
];

/// Writes a log for each cluster from `template`, and runs `steerdns learn` with `flags`. Passes the logs as
/// `CLUSTER=FILE` unless the lines name their cluster. Returns the exit code, the table and standard error.
fn learn_from(fixture: &ServerFixture, template: &str, flags: &str) -> (i32, String, String) {
    let (head, line) = template.split_at(template.rfind('\n').map_or(0, |newline| newline + 1));
    // These RTTs are exact in every unit.
    for (cluster, ms) in [("sin", 250_u32), ("fra", 125)] {
        let line = line
            .replace("$cluster", cluster)
            .replace("$ms", &ms.to_string())
            .replace("$us", &(ms * 1000).to_string())
            .replace("$ns", &(ms * 1_000_000).to_string())
            .replace("$s", &(f64::from(ms) / 1000.0).to_string());
        let lines: String =
            (10..15).map(|network| line.replace("$ip", &format!("11.0.{network}.7")) + "\n").collect();
        fixture.write_file(&format!("{cluster}.log"), &format!("{head}{lines}"));
    }
    let logs =
        if template.contains("$cluster") { ["sin.log", "fra.log"] } else { ["sin=sin.log", "fra=fra.log"] };
    run_learn(fixture, &flags.split_whitespace().chain(logs).collect::<Vec<_>>(), b"")
}

/// Returns the table for the standard format.
fn standard_table(fixture: &ServerFixture) -> String {
    let (_, table, stderr) = learn_from(fixture, STANDARD, "");
    assert!(table.starts_with("# measured until 2023-11-14T22:13:20Z\n"), "{table}{stderr}");
    assert!(table.contains(",fra,12") && table.contains(",sin,2"), "{table}");
    table
}

/// Returns a table without the comment that dates it.
fn without_date(table: &str) -> &str {
    table.split_once('\n').map_or("", |(_, rows)| rows)
}

#[test]
fn common_formats_give_the_same_table_as_the_standard_format() {
    let fixture = ServerFixture::new();
    let expected = standard_table(&fixture);
    for (name, template) in DATED {
        let (_, table, stderr) = learn_from(&fixture, template, "");
        assert_eq!(table, expected, "{name}: {stderr}");
        assert!(!stderr.contains("warning"), "{name}: {stderr}");
    }
}

#[test]
fn missing_or_ambiguous_timestamps_are_not_guessed() {
    let fixture = ServerFixture::new();
    let expected = standard_table(&fixture);
    for (name, template, flags) in UNDATED {
        let (_, table, stderr) = learn_from(&fixture, template, "--recent 1h");
        assert_eq!(without_date(&table), without_date(&expected), "{name}: {stderr}");
        assert!(stderr.contains("`--recent` has no effect"), "{name}: {stderr}");
        if let Some((flag, _)) = flags.split_once(' ') {
            assert!(stderr.contains(flag), "{name}: {stderr}");
            assert_eq!(learn_from(&fixture, template, flags).1, expected, "{name}");
        }
    }
}

#[test]
fn other_formats_are_rejected_with_the_flag_that_reads_them() {
    let fixture = ServerFixture::new();
    let expected = standard_table(&fixture);
    for (name, template, message, flags) in REJECTED {
        let (code, table, stderr) = learn_from(&fixture, template, "");
        assert!(code == 1 && table.is_empty() && stderr.contains(message), "{name}: {table}{stderr}");
        if !flags.is_empty() {
            let (_, table, stderr) = learn_from(&fixture, template, flags);
            assert_eq!(without_date(&table), without_date(&expected), "{name}: {stderr}");
            let has_time = !flags.contains("time=none") && !flags.contains("延迟");
            assert_eq!(table == expected, has_time, "{name}: {table}");
        }
    }
}
