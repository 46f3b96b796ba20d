#!/bin/sh
# Stops the broker and the controller on removal, but not on an upgrade. dpkg passes the action; rpm passes the number of versions that remain.
set -e
case "$1" in
remove | 0)
  if [ -d /run/systemd/system ]; then
    systemctl stop mortarmq.service mortarctl.service
  fi
  if command -v systemctl >/dev/null; then
    systemctl --no-reload disable mortarmq.service mortarctl.service || true
  fi
  ;;
esac
