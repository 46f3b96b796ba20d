#!/bin/bash
# Writes level1.zip, the data that the migration tests open: that of a standalone broker and of three nodes.
# Usage: level1.sh DIR, where DIR has mortard and mortarmq of release 0.1.0.
#
# Topic "orders" has the messages 1 to 100. The first 60 are in a segment, and the rest only in the journal. The group
# "billing" has acknowledged 30. The topic with id 1 was deleted.
set -euo pipefail
bin=$(realpath "$1") out=$PWD/level1.zip
cd "$(mktemp -d)"
trap 'kill -KILL $(jobs -p) 2>/dev/null || true; rm -r "$PWD"' EXIT
(umask 077 && head -c 32 /dev/urandom | base64 >secret)

start() {
  "$bin/mortard" --journal-file-bytes 4194304 --listen-admin off --log-level error "$@" &
}
start_standalone() { start --data-dir standalone --listen-client 127.0.0.1:27180; }
start_cluster() {
  local peers=
  for i in 1 2 3; do
    peers+="{\"node_id\":$((i - 1)),\"addr\":\"127.0.0.1:2719$i\",\"client_addr\":\"127.0.0.1:2718$i\"},"
  done
  for i in 1 2 3; do
    start --data-dir node$i --node-id $((i - 1)) --peers "[${peers%,}]" --peer-secret-file secret \
      --listen-client 127.0.0.1:2718$i --listen-peer 127.0.0.1:2719$i
  done
}
stop() { kill "-$1" $(jobs -p) && wait; }

fill() {
  local mq=("$bin/mortarmq" --server "$2")
  $1 && sleep 3
  "${mq[@]}" topics create gone --partitions 1
  "${mq[@]}" topics delete gone
  "${mq[@]}" topics create orders --partitions 1
  seq 1 60 | "${mq[@]}" pub orders
  stop TERM
  $1 && sleep 3
  "${mq[@]}" sub orders --group billing --count 30 >/dev/null
  seq 61 100 | "${mq[@]}" pub orders
  stop KILL
}
fill start_standalone 127.0.0.1:27180
fill start_cluster 127.0.0.1:27181,127.0.0.1:27182,127.0.0.1:27183
rm -f "$out"
zip -q -r -9 -X "$out" standalone node1 node2 node3
