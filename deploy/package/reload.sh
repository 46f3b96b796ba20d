#!/bin/sh
# Tells systemd that the unit has changed. It does not start or restart the broker: a cluster node must be configured
# before its first start, and nodes must be restarted one at a time.
set -e
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi
