#!/bin/sh
# Publishes the stream `monitor` on the origin. The health checks play it on every node, so it must always be live.
# Usage: monitor.sh CLIP
while :; do
  ffmpeg -nostdin -v error -re -stream_loop -1 -i "$1" -c copy -f flv rtmp://127.0.0.1/live/monitor
  sleep 1
done
