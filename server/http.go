package server

import (
	"fmt"
	"net/http"
	"net/http/pprof"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/ostraka-db/ostraka/server/internal/auth"
)

// Bounds of the HTTP listener.
const (
	httpReadTimeout = 5 * time.Second
	httpIdleTimeout = 2 * time.Minute
	// httpWriteTimeout is longer than a profile is usually taken; pprof refuses to take longer ones.
	httpWriteTimeout = 2 * time.Minute
	httpHeaderMax    = 16 << 10
	// A scrape asks every replica; more than a few at once would only slow each other down.
	scrapeTimeout = 10 * time.Second
	scrapesMax    = 4
)

// newHTTPServer serves what newHTTPHandler does, with bounds on everything a client could draw out.
func newHTTPServer(handler http.Handler) *http.Server {
	return &http.Server{Handler: handler, ReadHeaderTimeout: httpReadTimeout, ReadTimeout: httpReadTimeout,
		WriteTimeout: httpWriteTimeout, IdleTimeout: httpIdleTimeout, MaxHeaderBytes: httpHeaderMax}
}

// newHTTPHandler returns what the node shows over HTTP. All of it only reads.
//
//	/metrics       Prometheus
//	/livez         200 while the process answers at all: restart it otherwise
//	/readyz        200 while the node reaches a majority and its replicas are healthy: send it traffic
//	/debug/pprof/  profiles, only where asked for: they slow the node down and show its insides
func newHTTPHandler(health *healthService, m *metrics, profiles bool,
	require func(auth.Need, http.Handler) http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", require(auth.Monitor, promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		Registry: m.registry, Timeout: scrapeTimeout, MaxRequestsInFlight: scrapesMax})))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) {
		answerProbe(w, http.StatusOK, "alive")
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if state := health.state.Load(); state.ready {
			answerProbe(w, http.StatusOK, strings.TrimSpace("ready\n"+state.problem))
		} else {
			answerProbe(w, http.StatusServiceUnavailable, state.problem)
		}
	})
	if profiles {
		debug := http.NewServeMux()
		mux.Handle("/debug/pprof/", require(auth.Admin, debug))
		debug.HandleFunc("/debug/pprof/", pprof.Index) // and every named profile below it
		debug.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		debug.HandleFunc("/debug/pprof/profile", pprof.Profile)
		debug.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		debug.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}

func answerProbe(w http.ResponseWriter, code int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	fmt.Fprintln(w, text)
}
