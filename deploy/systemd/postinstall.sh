#!/bin/sh
# Neither starts nor restarts the node: a new one must be configured first, and a cluster restarts one node at a time.
set -e
getent group ostraka >/dev/null || groupadd --system ostraka
getent passwd ostraka >/dev/null ||
	useradd --system --gid ostraka --home-dir /var/lib/ostraka --no-create-home --shell /usr/sbin/nologin ostraka
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
