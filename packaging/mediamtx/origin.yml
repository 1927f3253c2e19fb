# The MediaMTX origin for node.yml (docs/media-servers.md). It receives every stream from one node, and serves it to all nodes.

rtspTransports: [tcp]
rtmp: no
srt: no
webrtc: no

# The only HLS packager, which the nodes cache with hls-cache.conf.
hls: yes
hlsAlwaysRemux: yes     # the first viewer does not wait for a segment
hlsVariant: fmp4        # `lowLatency` works too, but players take longer to recover when a stream restarts

authInternalUsers:
  - user: any
    ips: [192.0.2.11, 192.0.2.12, 203.0.113.11, 203.0.113.12]     # your nodes
    permissions: [{ action: publish }, { action: read }]

paths:
  all_others:
    # After a failover, the encoder's new node replaces the old one without waiting for a timeout.
    overridePublisher: yes
