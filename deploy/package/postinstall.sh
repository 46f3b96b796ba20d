#!/bin/sh
# Creates the data directory, so that the service user can restore a backup or run doctor before the first start.
# An unused mount point or directory that belongs to root gets the same owner as systemd would give it.
# Like reload.sh, it does not start or restart the broker.
set -e
data=/var/lib/mortarmq
if [ ! -e $data/journal ] && [ "$(stat -L -c %u $data 2>/dev/null || echo 0)" = 0 ]; then
  install -d -m 750 -o mortarmq -g mortarmq $data
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi
