#!/bin/bash
# Plays a stream over RTMP until it ends, and reconnects after a failure (docs/players.md).
# Usage: play.sh STREAM FORMAT PRIMARY [BACKUP], such as `play.sh show mpegts play.live.example.com play-backup.live.example.com | ffplay -`
#
# - A viewer cannot distinguish the end of a stream from an encoder's failover, so the script ends once reachable servers
#   have had no stream for 60 seconds.
# - Set `-rw_timeout` (in microseconds) to more than the keyframe interval. For `nc` and its 1.2 seconds, see publish.sh.
# - ffmpeg waits up to 5 seconds for both audio and video. Add `-analyzeduration 200000` only for a stream with one track.
STREAM=${1:?} FORMAT=${2:?} PRIMARY=${3:?} BACKUP=$4

probe() { nc -z -w 1 "$1" 1935 && echo "$1"; }
trap exit INT    # ffmpeg handles Ctrl-C itself, so bash would continue
attempts=0 status=1 since=$SECONDS
while ((SECONDS - since < 60)); do
  first=$PRIMARY started=$SECONDS
  ((attempts % 10 < 9)) || first=${BACKUP:-$PRIMARY}    # the primary may accept connections, but reject the stream
  if read -r -t 1.2 host < <(probe "$first") || read -r host < <(probe "${BACKUP:-$PRIMARY}"); then
    ((++attempts))
    ffmpeg -nostdin -v error -rw_timeout 1500000 -fpsprobesize 0 -i "rtmp://$host/watch/$STREAM" \
      -c copy -flush_packets 1 -f "$FORMAT" - | cat
    case ${PIPESTATUS[*]} in
      "0 0") attempts=0 status=0 since=$SECONDS ;;
      *" 0") ((SECONDS - started < 20)) || attempts=0 since=$SECONDS ;;    # playback can end with an error
      *) exit 0 ;;    # the player has quit
    esac
  else
    echo "cannot connect to $PRIMARY $BACKUP" >&2
    since=$SECONDS
  fi
  sleep 0.1
done
exit "$status"
