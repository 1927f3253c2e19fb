# Prometheus alerting rules for problems that steerdns cannot report itself (such as being down, unreachable or out of sync with other
# nameservers), plus reminders. steerdns sends all other alerts directly (see alerts.md). The job name must be `steerdns` (see monitoring.md).
groups:
  - name: steerdns
    rules:
      - alert: SteerdnsUnreachable
        expr: up{job="steerdns"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          runbook: >-
            Run `dig @ADDRESS SOA ZONE`. If the nameserver responds, clients are unaffected and the problem is the admin listener or the
            network path to it. Otherwise, resolvers fail over to the other nameservers after about a second. Check
            `systemctl status steerdns` and the log, and run `steerdns check` to see whether a configuration error prevents startup. If
            recovery will take a long time, remove the NS record for this nameserver.

      - alert: SteerdnsUnwatched
        expr: absent(up{job="steerdns"})
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus has no steerdns targets"
          runbook: >-
            None of the other steerdns rules can fire. Check the targets or service discovery settings of the `steerdns` scrape job.

      - alert: SteerdnsUnasked
        expr: >-
          sum by (job, instance) (rate(steerdns_dns_responses_total{job="steerdns"}[10m]))
          < 0.01 * (sum by (job, instance) (rate(steerdns_dns_responses_total{job="steerdns"}[1d])) > 1)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is receiving less than 1% of its usual query rate"
          runbook: >-
            The nameserver is running but receives almost no queries. Query it from an external network, over UDP and TCP, at the
            address that its NS record points to. Then check firewalls, anycast routes, load balancers and the delegation in the parent
            zone.

      - alert: SteerdnsRestarting
        expr: changes(process_start_time_seconds{job="steerdns"}[30m]) > 2
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in the last 30 minutes"
          runbook: >-
            Check the last log lines before each restart. Common causes are a port conflict, running out of memory (`journalctl -k`
            lists OOM kills) and a supervisor timeout that is too short. Health status is preserved, but queries that arrive during a
            restart are lost.

      - alert: SteerdnsPromiseBroken
        expr: >-
          increase(steerdns_promises_broken_total{job="steerdns"}[1h])
          > 0.1 * increase(steerdns_death_to_removal_seconds_count{job="steerdns"}[1h])
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} took longer than one TTL to remove failed addresses from rotation"
          runbook: >-
            More than 10% of the addresses that failed in the last hour stayed in rotation for longer than the TTL of a service that
            uses them. Each failure is logged. If many addresses failed at the same time, the re-probe budget delayed detection (see
            health.md). Otherwise, the server was short of CPU; check `process_cpu_seconds_total` and other processes on the machine.

      - alert: SteerdnsQueriesDropped
        expr: >-
          rate(steerdns_udp_kernel_drops_total{job="steerdns"}[5m])
          > on (job, instance) 0.001 * sum by (job, instance) (rate(steerdns_dns_responses_total{job="steerdns"}[5m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is dropping more than 0.1% of queries"
          runbook: >-
            Queries are arriving faster than the server can answer them, and the kernel's receive queue is full. If the query rate is
            higher than usual, check `steerdns_rate_limited_total` for signs of a flood (see security.md). Otherwise, check whether
            another process is using the CPU. To add capacity, add CPU cores and increase `[udp] threads`, or add a nameserver.

      - alert: SteerdnsReloadRefused
        expr: steerdns_reload_refused{job="steerdns"} == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Reload failed on {{ $labels.instance }}; still running the previous configuration"
          runbook: >-
            Clients are still being served, but the latest change is not in effect. Run `steerdns check` to list the errors, fix them,
            and run `steerdns reload`.

      - alert: SteerdnsFilesDiffer
        expr: count by (job) (count by (job, commit, modified) (steerdns_commit_info{job="steerdns"})) > 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Nameservers are running {{ $value }} different versions of the configuration"
          runbook: >-
            Check `steerdns_commit_info` for the active commit on each nameserver. A nameserver that is behind has rejected a commit,
            cannot reach the repository, or was pinned with `steerdns rollback`. Run `steerdns status` on that nameserver to find the
            cause. `modified="true"` means that files were edited locally.

      - alert: SteerdnsAlertsUndelivered
        expr: >-
          sum by (job, instance, receiver) (increase(steerdns_alert_notifications_total{job="steerdns",outcome=~"failed|refused"}[30m])) > 0
          unless sum by (job, instance, receiver) (increase(steerdns_alert_notifications_total{job="steerdns",outcome="delivered"}[30m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot deliver alerts to {{ $labels.receiver }}"
          runbook: >-
            Notifications are not reaching this receiver. Run `steerdns status` on the nameserver to see the active alerts, and
            `steerdns alert test` to see the receiver's response.

      - alert: SteerdnsDatabaseOld
        expr: time() - steerdns_geoip_build_timestamp_seconds{job="steerdns",database!="built-in"} > 180 * 86400
        for: 1d
        labels:
          severity: info
        annotations:
          summary: "A GeoIP database on {{ $labels.instance }} is {{ $value | humanizeDuration }} old"
          runbook: >-
            Clients on networks that have moved since the database was built are routed by their old location. Update
            {{ $labels.database }} and run `steerdns reload`.
