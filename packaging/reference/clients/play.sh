#!/bin/sh
# Plays a stream over RTMP, and reconnects after a failure (docs/streaming.md).
# Usage: play.sh STREAM FORMAT, such as `play.sh show mpegts | ffplay -`
STREAM=$1 FORMAT=$2

while sleep 0.25; do
  nc -z -w 1 play.live.example.com 1935 &&
    ffmpeg -nostdin -v error -rw_timeout 2500000 -analyzeduration 200000 -i "rtmp://play.live.example.com/watch/$STREAM" \
      -c copy -flush_packets 1 -f "$FORMAT" -
done
