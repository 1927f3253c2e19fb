# Unit tests for docs/prometheus-rules.yml. Run them with `promtool test rules`.
rule_files: [../../../docs/prometheus-rules.yml]
evaluation_interval: 1m
tests:
  - name: a sustained outage fires, but a one-minute outage does not
    interval: 1m
    input_series:
      - { series: 'up{job="steerdns",instance="gone"}', values: "1 1 0x20" }
      - { series: 'up{job="steerdns",instance="blip"}', values: "1 1 0 1x20" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 3m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="SteerdnsUnreachable",alertstate="firing",severity="critical",job="steerdns",instance="gone"}'
            value: 1

  - name: a missing scrape job fires
    interval: 1m
    input_series:
      - { series: 'up{job="steerdns",instance="a"}', values: "1 1 1 1 1 stale" }
      - { series: 'up{job="node",instance="a"}', values: "1x40" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: 'ALERTS{alertname="SteerdnsUnwatched",alertstate="firing",severity="critical",job="steerdns"}'
            value: 1

  - name: a loss of traffic fires, but an idle server or a quiet night does not
    interval: 1m
    input_series:
      - { series: 'up{job="steerdns",instance="cut"}', values: "1x400" }
      - { series: 'steerdns_dns_responses_total{job="steerdns",instance="cut",rcode="NOERROR"}', values: "0+6000x300 1800000x100" }
      - { series: 'steerdns_dns_responses_total{job="steerdns",instance="night",rcode="NOERROR"}', values: "0+6000x300 1800000+300x100" }
      - { series: 'steerdns_dns_responses_total{job="steerdns",instance="spare",rcode="NOERROR"}', values: "0x400" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 300m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 325m
        exp_samples:
          - labels: 'ALERTS{alertname="SteerdnsUnasked",alertstate="firing",severity="critical",job="steerdns",instance="cut"}'
            value: 1

  - name: three restarts fire, but a single restart does not
    interval: 1m
    input_series:
      - { series: 'up{job="steerdns",instance="a"}', values: "1x60" }
      - { series: 'process_start_time_seconds{job="steerdns",instance="new"}', values: "1x10 700x50" }
      - { series: 'process_start_time_seconds{job="steerdns",instance="loop"}', values: "1x10 700x3 900x3 1100x3 1300x40" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: 'ALERTS{alertname="SteerdnsRestarting",alertstate="firing",severity="warning",job="steerdns",instance="loop"}'
            value: 1

  - name: 3 late removals out of 6 fire, but 1 out of 40 or no failures do not
    interval: 1m
    input_series:
      - { series: 'up{job="steerdns",instance="a"}', values: "1x60" }
      - { series: 'steerdns_death_to_removal_seconds_count{job="steerdns",instance="good"}', values: "0x10 40x50" }
      - { series: 'steerdns_promises_broken_total{job="steerdns",instance="good"}', values: "0x10 1x50" }
      - { series: 'steerdns_death_to_removal_seconds_count{job="steerdns",instance="slow"}', values: "0x10 6x50" }
      - { series: 'steerdns_promises_broken_total{job="steerdns",instance="slow"}', values: "0x10 3x50" }
      - { series: 'steerdns_death_to_removal_seconds_count{job="steerdns",instance="calm"}', values: "0x60" }
      - { series: 'steerdns_promises_broken_total{job="steerdns",instance="calm"}', values: "0x60" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="SteerdnsPromiseBroken",alertstate="firing",severity="warning",job="steerdns",instance="slow"}'
            value: 1

  - name: dropped queries fire only above the threshold
    interval: 1m
    input_series:
      - { series: 'up{job="steerdns",instance="a"}', values: "1x60" }
      - { series: 'steerdns_dns_responses_total{job="steerdns",instance="full",rcode="NOERROR"}', values: "0+60000x60" }
      - { series: 'steerdns_udp_kernel_drops_total{job="steerdns",instance="full"}', values: "0+600x60" }
      - { series: 'steerdns_dns_responses_total{job="steerdns",instance="well",rcode="NOERROR"}', values: "0+60000x60" }
      - { series: 'steerdns_udp_kernel_drops_total{job="steerdns",instance="well"}', values: "0+6x60" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: 'ALERTS{alertname="SteerdnsQueriesDropped",alertstate="firing",severity="warning",job="steerdns",instance="full"}'
            value: 1

  - name: an unresolved reload failure and a nameserver on an old commit both fire
    interval: 1m
    input_series:
      - { series: 'up{job="steerdns",instance="a"}', values: "1x60" }
      - { series: 'steerdns_reload_refused{job="steerdns",instance="a"}', values: "0 1x60" }
      - { series: 'steerdns_reload_refused{job="steerdns",instance="b"}', values: "0 1x10 0x50" }
      - { series: 'steerdns_commit_info{job="steerdns",instance="a",commit="1111",modified="false"}', values: "1x60" }
      - { series: 'steerdns_commit_info{job="steerdns",instance="b",commit="1111",modified="false"}', values: "1x9 stale" }
      - { series: 'steerdns_commit_info{job="steerdns",instance="b",commit="2222",modified="false"}', values: "_x9 1x50" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 45m
        exp_samples:
          - labels: 'ALERTS{alertname="SteerdnsReloadRefused",alertstate="firing",severity="warning",job="steerdns",instance="a"}'
            value: 1
          - labels: 'ALERTS{alertname="SteerdnsFilesDiffer",alertstate="firing",severity="warning",job="steerdns"}'
            value: 1

  - name: a receiver that always fails fires, but one that succeeds on retry does not
    interval: 1m
    input_series:
      - { series: 'up{job="steerdns",instance="a"}', values: "1x60" }
      - { series: 'steerdns_alert_notifications_total{job="steerdns",instance="a",receiver="dead",outcome="failed"}', values: "0x5 0+1x50" }
      - { series: 'steerdns_alert_notifications_total{job="steerdns",instance="a",receiver="dead",outcome="delivered"}', values: "0x60" }
      - { series: 'steerdns_alert_notifications_total{job="steerdns",instance="a",receiver="busy",outcome="failed"}', values: "0x5 0+1x50" }
      - { series: 'steerdns_alert_notifications_total{job="steerdns",instance="a",receiver="busy",outcome="delivered"}', values: "0x5 0+1x50" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="SteerdnsAlertsUndelivered",alertstate="firing",severity="warning",job="steerdns",instance="a",receiver="dead"}'
            value: 1

  - name: a database older than 180 days fires after one day, but the built-in table never does
    interval: 4m
    input_series:
      - { series: 'up{job="steerdns",instance="a"}', values: "1x400" }
      # Built 200 and 100 days before the start of the test.
      - { series: 'steerdns_geoip_build_timestamp_seconds{job="steerdns",instance="a",database="City.mmdb"}', values: "-17280000x400" }
      - { series: 'steerdns_geoip_build_timestamp_seconds{job="steerdns",instance="b",database="City.mmdb"}', values: "-8640000x400" }
      - { series: 'steerdns_geoip_build_timestamp_seconds{job="steerdns",instance="b",database="built-in"}', values: "-17280000x400" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 23h, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25h
        exp_samples:
          - labels: 'ALERTS{alertname="SteerdnsDatabaseOld",alertstate="firing",severity="info",job="steerdns",instance="a",database="City.mmdb"}'
            value: 1
