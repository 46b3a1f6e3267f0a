#!/bin/sh
# Stops the node at a removal ("remove" from dpkg, 0 from rpm), but not at an upgrade. The data and the user stay.
set -e
if { [ "$1" = remove ] || [ "$1" = 0 ]; } && [ -d /run/systemd/system ]; then
	systemctl disable --now ostraka.service || true
fi
