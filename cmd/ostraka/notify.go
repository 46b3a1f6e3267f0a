package main

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/ostraka-db/ostraka/server"
)

// notifyEvery is how often the status that systemd shows is brought up to date.
const notifyEvery = time.Second

// notifySystemd implements Type=notify until ctx ends. It returns early if the process does not run under systemd.
//
// READY=1 means that the node has started, not that it is ready for traffic: a blank node, or the first one after a
// power cut, waits for nodes that an operator may start only after `systemctl start` has returned. Readiness is in the
// status line.
func notifySystemd(ctx context.Context, node *server.Node, logger *slog.Logger) {
	last := ""
	notify := func(state string) bool {
		if state == last {
			return true
		}
		last = state
		sent, err := daemon.SdNotify(false, state)
		if err != nil {
			logger.Warn("cannot notify systemd", "error", err)
		}
		return sent || err != nil
	}
	if !notify("STATUS=opening the data directory") {
		return
	}
	defer notify(daemon.SdNotifyStopping + "\nSTATUS=shutting down")
	select {
	case <-node.Started():
	case <-ctx.Done():
		return
	}
	for tick := time.Tick(notifyEvery); ; {
		notify(daemon.SdNotifyReady + "\nSTATUS=" + statusText(node.Readiness()))
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}

func statusText(ready bool, problem string) string {
	problem = strings.Join(strings.Fields(problem), " ") // a line break would end the status
	switch {
	case !ready:
		return "not ready: " + problem
	case problem != "":
		return "ready; " + problem
	}
	return "ready"
}
