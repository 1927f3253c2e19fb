# A MediaMTX node that is both an ingest server and an edge (docs/media-servers.md). It requires ffmpeg.
# Encoders publish to live/NAME, and viewers play watch/NAME on any node. 198.18.0.10 is the origin. Change both passwords.

# Ends a connection to an encoder or to the origin that has gone silent. The default is 10s.
readTimeout: 4s
rtspTransports: [tcp]
# Each node would name its segments differently, so hls-cache.conf serves HLS instead.
hls: no

authInternalUsers:
  - user: encoder
    pass: ENCODER-PASSWORD
    permissions: [{ action: publish, path: "~^live/[\\w-]+$" }]
  - user: probe
    pass: PROBE-PASSWORD
    permissions: [{ action: publish, path: "~^live/probe-" }]
  # The relay.
  - user: any
    ips: [127.0.0.1]
    permissions: [{ action: read, path: "~^live/" }]
  - user: any
    permissions: [{ action: read, path: "~^watch/" }]

paths:
  # The publish checks of steerdns are not forwarded.
  "~^live/probe-":

  # Ingest: forwards every other stream to the origin. MediaMTX tries `all_others` last.
  all_others:
    runOnReady: >-
      ffmpeg -nostdin -v error -analyzeduration 500000 -rtsp_transport tcp -i rtsp://127.0.0.1:$RTSP_PORT/$MTX_PATH
      -map 0 -c copy -rtsp_transport tcp -f rtsp rtsp://198.18.0.10:8554/$MTX_PATH
    runOnReadyRestart: yes

  # Edge: pulls a stream from the origin while it has viewers.
  "~^watch/([\\w-]+)$":
    source: rtsp://198.18.0.10:8554/live/$G1
    rtspTransport: tcp
    sourceOnDemand: yes
