//! The comments in the files that `steerdns init` generates, in each language.

/// The comments in one language. Each is a single line, without the leading `#` or `;`.
pub(super) struct TemplateComments {
    pub(super) server: &'static str,
    pub(super) listen: &'static str,
    pub(super) state: &'static str,
    pub(super) nsid: &'static str,
    pub(super) admin: &'static str,
    pub(super) geoip: &'static str,
    pub(super) alert: &'static str,
    pub(super) clusters: &'static str,
    pub(super) check: &'static str,
    pub(super) tcp: &'static str,
    pub(super) any_status: &'static str,
    /// Continues `any_status` in an `http` check.
    pub(super) https_redirect: &'static str,
    pub(super) handshake_only: &'static str,
    pub(super) location: &'static str,
    pub(super) probe: &'static str,
    pub(super) roles: &'static str,
    pub(super) node_roles: &'static str,
    pub(super) services: &'static str,
    pub(super) ipv6: &'static str,
    pub(super) backup: &'static str,
    pub(super) zone: &'static str,
    pub(super) serial: &'static str,
    pub(super) example: &'static str,
}

pub(super) const ENGLISH: TemplateComments = TemplateComments {
    server: "Server settings. Run `steerdns check` to validate them, or `steerdns schema --words` to list \
         all keys.",
    listen: "UDP and TCP listen addresses; in production, use this machine's addresses and port 53",
    state: "directory for persistent state; it contains secrets, so keep it out of Git",
    nsid: "server name shown in alerts and in `dig +nsid` output",
    admin: "serves the dashboard, /metrics and /status",
    geoip: "The built-in table locates clients by region. Any GeoIP databases that you add take \
         precedence (docs/geoip.md).",
    alert: "Alert receivers (docs/alerts.md). Test them with `steerdns alert test`.",
    clusters: "Clusters, nodes and health checks. This file is shared by all zones.",
    check: "Each node is probed continuously and removed from rotation when it fails (docs/health.md).",
    tcp: "tests only that the port is open and cannot detect a hung server; prefer `http`, `https` or `rtmp`",
    any_status: "only server errors fail; to require status 200-299, replace this line with \
         a `path` setting",
    https_redirect: ". A redirect to HTTPS passes even if the backend is down, so use `--service play=https` for \
         such nodes",
    handshake_only: "any RTMP handshake passes; to check an application, replace this line with \
         an `app` setting",
    location: "latitude, longitude",
    probe: "A node's `probe` key sends its health checks to an address other than the one in DNS responses.",
    roles: "If machines differ, give each cluster `roles = [\"edge\", \"ingest\"]`, and each service one, such as \
         `role = \"edge\"`.",
    node_roles: "A node has all roles of its cluster, unless it lists some: \
         `{ addresses = [\"192.0.2.12\"], roles = [\"edge\"] }`.",
    services: "Services. Each client is routed to the nearest healthy cluster unless a rule applies \
               (docs/routing.md).",
    ipv6: "some clusters lack IPv6: \"off\" disables AAAA answers, and \"far\" uses the nearest cluster that has it",
    backup: "a second name with each client's next cluster, for backup URLs",
    zone: "Static records. The parent zone needs the same NS records and glue addresses.",
    serial: "serial, refresh, retry, expire, negative caching TTL",
    example: "placeholder: replace with the nameserver's public address",
};

pub(super) const CHINESE: TemplateComments = TemplateComments {
    server: "本机配置。`steerdns check` 校验全部文件，`steerdns schema --words` 列出所有配置项。",
    listen: "UDP 和 TCP；上线时改为本机地址的 53 端口",
    state: "重启后仍需保留的状态；含密钥，不要提交到 git",
    nsid: "本机的名字，用于告警和 `dig +nsid`",
    admin: "运维页面、/metrics 和 /status",
    geoip: "内置 IP 库可区分大国的省份和州。自备的库优先；按运营商调度需要 ASN 库（docs/geoip.md）。",
    alert: "告警发给谁（docs/zh/alerts.md）。`steerdns alert test` 可以试发。",
    clusters: "集群、节点和健康检查，所有 zone 共用。",
    check: "持续探测各节点，故障节点自动摘除（docs/health.md）。",
    tcp: "只探测端口；`http`、`hls`、`rtmp` 还能发现进程假死",
    any_status: "5xx 和假死算故障，403、404 不算；如需要求 200-299，把这一行换成 `path`",
    https_redirect: "。跳转到 HTTPS 的节点即使后端故障也会通过，请改用 `--service play=https`",
    handshake_only: "完成 RTMP 握手即健康，假死即故障；如需检查应用，把这一行换成 `app`",
    location: "纬度, 经度",
    probe: "`probe` 是探测地址，可以与解析返回的地址不同。",
    roles: "如果机器分工不同，给每个集群加上 `roles = [\"edge\", \"ingest\"]`，再给每个调度域名指定一个角色，如 `role = \"edge\"`。",
    node_roles: "节点默认具有所在集群的全部角色，也可以单独列出：`{ addresses = [\"192.0.2.12\"], roles = [\"edge\"] }`。",
    services: "调度域名：默认把观众解析到最近的健康集群，也可以配置规则（docs/routing.md）。",
    ipv6: "部分集群没有 IPv6：\"off\" 不返回 AAAA，\"far\" 返回最近的有 IPv6 的集群",
    backup: "备用域名，返回每个客户端的下一个集群，用作备用地址",
    zone: "静态记录。父域里要配置同样的 NS 记录和 glue 记录。",
    serial: "序列号、刷新、重试、过期、否定缓存 TTL",
    example: "示例地址：请改为权威服务器的公网地址",
};
