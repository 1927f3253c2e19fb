#!/bin/bash
# Publishes a stream until its input ends, and reconnects after a failure (docs/players.md).
# Usage: publish.sh INPUT KEY PRIMARY [BACKUP], such as `publish.sh show.flv show ingest.live.example.com ingest-backup.live.example.com`
# A file starts over at each reconnection.
#
# - `nc` tests a hostname first, because ffmpeg spends 5 seconds on an unresponsive address, regardless of `-rw_timeout`.
#   The primary hostname gets 1.2 seconds, in which `nc` can skip one unresponsive address, so one failed node does not
#   move the encoder to another cluster. Increase this time if your RTT exceeds 100 ms.
# - `-rw_timeout` (in microseconds) makes ffmpeg report a timeout when the server stops responding and the send buffer is
#   full. The loop then kills ffmpeg, which would otherwise wait for two more timeouts. Increase the timeout if your uplink
#   sometimes stalls, or if your authentication hook can take longer than 1.5 seconds to respond.
# - `-send_buffer_size` (in bytes) keeps that delay short. Otherwise, Linux can grow the buffer to 4 MB, which holds 13
#   seconds at 2.5 Mbit/s. The size must exceed your bitrate multiplied by the RTT: 200,000 bytes allow 8 Mbit/s at 200 ms.
INPUT=${1:?} KEY=${2:?} PRIMARY=${3:?} BACKUP=$4

probe() { nc -z -w 1 "$1" 1935 && echo "$1"; }
failures=0
while :; do
  first=$PRIMARY started=$SECONDS
  ((++failures % 10)) || first=${BACKUP:-$PRIMARY}    # the primary may accept connections, but reject the stream
  if read -r -t 1.2 host < <(probe "$first") || read -r host < <(probe "${BACKUP:-$PRIMARY}"); then
    while read -r message; do
      echo "$message" >&2
      if [[ $message == *"No such file"* ]]; then exit 1; fi
      if [[ $message == *"timed out"* ]]; then kill -KILL $!; break; fi
    done < <(exec ffmpeg -nostdin -v error -re -i "$INPUT" -c copy -rw_timeout 1500000 -send_buffer_size 200000 \
      -f flv "rtmp://$host/live/$KEY" 2>&1)
    wait $! && break
    ((SECONDS - started < 5)) || failures=0
  else
    echo "cannot connect to $PRIMARY $BACKUP" >&2
    failures=0
  fi
  sleep 0.1
done
