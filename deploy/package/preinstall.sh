#!/bin/sh
# Creates the service user. It is never deleted, because it owns the data.
set -e
getent group mortarmq >/dev/null || groupadd --system mortarmq
getent passwd mortarmq >/dev/null ||
  useradd --system --gid mortarmq --home-dir /var/lib/mortarmq --no-create-home --shell /usr/sbin/nologin --comment MortarMQ mortarmq
