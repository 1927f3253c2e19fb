# The MediaMTX origin for node.yml (docs/media-servers.md). It receives every stream from one node, and serves it to all nodes.

rtsp: no
srt: no
webrtc: no

# The only HLS packager, which the nodes cache with hls-cache.conf.
hls: yes
hlsAlwaysRemux: yes     # the first viewer does not wait for a segment
hlsVariant: fmp4        # `lowLatency` works too, but players take longer to recover when a stream restarts

# For MediaMTX 1.18.1 and later, uncomment this, and put your own secret here and in hls-cache.conf. It gives access to HLS from any address.
# hlsCDNSecret: CACHE-SECRET

authInternalUsers:
  - user: any
    ips: [192.0.2.11, 192.0.2.12, 203.0.113.11, 203.0.113.12]     # your nodes
    permissions: [{ action: publish }, { action: read }]

paths:
  # The stream for health checks. MediaMTX loops a built-in clip, so it depends on no encoder or ingest node.
  live/monitor:
    alwaysAvailable: yes
    alwaysAvailableTracks: [{ codec: H264 }]

  all_others:
    # After a failover, the encoder's new node replaces the old one without waiting for a timeout.
    overridePublisher: yes
