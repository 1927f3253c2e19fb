#!/bin/bash
# Publishes a stream until its input ends, and reconnects after a failure (docs/streaming.md).
# Usage: publish.sh INPUT KEY PRIMARY [BACKUP], such as `publish.sh show.flv show ingest.live.example.com ingest-backup.live.example.com`
INPUT=${1:?} KEY=${2:?} PRIMARY=${3:?} BACKUP=$4

probe() { nc -z -w 1 "$1" 1935 && echo "$1"; }
while :; do
  if read -r -t 1.2 host < <(probe "$PRIMARY") || read -r host < <(probe "${BACKUP:-$PRIMARY}"); then
    while read -r message; do
      echo "$message" >&2
      if [[ $message == *"timed out"* ]]; then kill -KILL $!; break; fi
    done < <(exec ffmpeg -nostdin -v error -re -i "$INPUT" -c copy -rw_timeout 1500000 -send_buffer_size 200000 \
      -f flv "rtmp://$host/live/$KEY" 2>&1)
    wait $! && break
  fi
  sleep 0.1
done
