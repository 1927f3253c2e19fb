#!/bin/sh
# Publishes a stream, and reconnects after a failure (docs/streaming.md).
# Usage: publish.sh INPUT KEY
INPUT=$1 KEY=$2

until nc -z -w 1 ingest.live.example.com 1935 &&
  ffmpeg -nostdin -v error -re -i "$INPUT" -c copy -rw_timeout 1500000 -send_buffer_size 200000 \
    -f flv "rtmp://ingest.live.example.com/live/$KEY"
do sleep 0.25; done
