# A MediaMTX node that is both an ingest server and an edge (docs/media-servers.md). It requires ffmpeg.
# Encoders publish to live/NAME, and viewers play watch/NAME on any node. 198.18.0.10 is the origin.
# The relay uses RTMP, which DROPS H.265 AND OPUS TRACKS: see the manual for SRT. RTSP would put the sound behind the picture.

rtspTransports: [tcp]
# Each node would name its segments differently, so hls-cache.conf serves HLS instead.
hls: no

authInternalUsers:
  # Uncomment these two users, and give them your own passwords.
  # - user: encoder
  #   pass: ENCODER-PASSWORD
  #   permissions: [{ action: publish, path: "~^live/[\\w-]+$" }]
  # - user: probe
  #   pass: PROBE-PASSWORD
  #   permissions: [{ action: publish, path: "~^live/probe-" }]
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
      ffmpeg -nostdin -v error -fpsprobesize 0 -i rtmp://127.0.0.1/$MTX_PATH
      -c copy -f flv rtmp://198.18.0.10/$MTX_PATH
    runOnReadyRestart: yes

  # Edge: pulls a stream from the origin while it has viewers.
  "~^watch/([\\w-]+)$":
    source: rtmp://198.18.0.10/live/$G1
    sourceOnDemand: yes
