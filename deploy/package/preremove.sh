#!/bin/sh
# Stops the broker on removal, but not on an upgrade. dpkg passes the action; rpm passes the number of versions that remain.
set -e
case "$1" in
remove | 0)
  if [ -d /run/systemd/system ]; then
    systemctl stop mortarmq.service
  fi
  if command -v systemctl >/dev/null; then
    systemctl --no-reload disable mortarmq.service || true
  fi
  ;;
esac
