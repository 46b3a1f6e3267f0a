// Package console serves the web console: a static page, embedded from assets/ without a build step, and the JSON API
// that the page polls. It changes nothing in the cluster.
//
//	/                      the page; its files are under /console/
//	/console/api/session   who the caller is and what is refused; POST signs in and DELETE signs out
//	/console/api/cluster   status, problems, jobs and the history of traffic
//	/console/api/slots     size and use of the slots
//	/console/api/hotkeys   the hottest and largest keys that the caller may read
//	/console/api/keys      POST: one page of keys
//	/console/api/value     POST: one key's value, or a collection's first members
//
// The API is private to the page. Keys travel in the bodies of requests, which keeps them out of proxies' logs.
//
// What describes the cluster is fetched by the node itself, only while a page asks, and shared among all pages that
// have the monitor right. Keys and values are read as the caller, through the same service as gRPC requests. The
// package starts no goroutine.
package console

import (
	"context"
	"embed"
	"errors"
	"io/fs"
	"net/http"
	"path"
	"strconv"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/auth"
	"github.com/ostraka-db/ostraka/shard"
)

// Bounds on what all pages together cost a node. Requests beyond them get status 429.
const (
	// The least time between two fetches from the cluster. Nodes renew their figures of usage every five seconds.
	statusPause = 1500 * time.Millisecond
	usagePause  = 5 * time.Second
	// requestsMax leaves most of the HTTP port's connections to probes and scrapes.
	requestsMax = 24
	// Each request is charged for the bytes that it has read and sent, and at least its endpoint's cost.
	bytesPerSecond = 32 << 20
	sharedCost     = bytesPerSecond / 1000
	keysCost       = bytesPerSecond / 50

	callTimeout  = 4 * time.Second
	writeTimeout = 15 * time.Second
)

// Admin is the part of the Admin and Cluster services that the console uses.
type Admin interface {
	Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error)
	Usage(context.Context, *pb.UsageRequest) (*pb.UsageResponse, error)
	Jobs(context.Context, *pb.JobsRequest) (*pb.JobsResponse, error)
}

// KV is the part of the KV service that the console uses. It authorizes the identity in the context.
type KV interface {
	Get(context.Context, *pb.GetRequest) (*pb.GetResponse, error)
	TTL(context.Context, *pb.TTLRequest) (*pb.TTLResponse, error)
	Scan(context.Context, *pb.ScanRequest) (*pb.ScanResponse, error)
}

// Commands is the same of the Commands service.
type Commands interface {
	Query(context.Context, *pb.QueryRequest) (*pb.QueryResponse, error)
}

// Config holds the parts of a Console. All are required.
type Config struct {
	Node     shard.NodeID
	Admin    Admin
	KV       KV
	Commands Commands
	Guard    *auth.Guard
	// Identify returns who makes a request, by its certificate or its Basic credentials, whose password it checks.
	Identify func(*http.Request) (*auth.Identity, error)
	// Status gives an error its gRPC status.
	Status func(error) error
	// Hosts returns the node's names, with or without ports.
	Hosts func() []string
}

// Console is an http.Handler.
type Console struct {
	cfg Config
	mux *http.ServeMux

	sessions       sessions
	cluster, slots *shared[*document]
	hotKeys        *shared[*pb.UsageResponse]

	// running holds a token for each request to the API.
	running chan struct{}
	budget  *rate.Limiter
}

// endpoint is one row of the API.
type endpoint struct {
	pattern string
	need    auth.Need
	// showsKeys limits the endpoint to loopback while users are off.
	showsKeys bool
	cost      int
	serve     func(*Console, *request) (*document, error)
}

var endpoints = []endpoint{
	{"GET /console/api/session", auth.User, false, sharedCost, (*Console).describeSession},
	{"POST /console/api/session", auth.User, false, sharedCost, (*Console).signIn},
	{"DELETE /console/api/session", auth.User, false, sharedCost, (*Console).signOut},
	{"GET /console/api/cluster", auth.Monitor, false, sharedCost, (*Console).serveCluster},
	{"GET /console/api/slots", auth.Monitor, false, sharedCost, (*Console).serveSlots},
	{"GET /console/api/hotkeys", auth.Monitor, true, 4 * sharedCost, (*Console).serveHotKeys},
	{"POST /console/api/keys", auth.User, true, keysCost, (*Console).serveKeys},
	{"POST /console/api/value", auth.User, true, keysCost, (*Console).serveValue},
}

// request is an authorized request to the API. Its context has a deadline and the caller's identity.
type request struct {
	*http.Request
	id *auth.Identity
	// An endpoint sets age if its data are shared, and read to the bytes that it has read from the cluster.
	age  time.Duration
	read int
}

//go:embed assets
var assets embed.FS

// contentTypes does not depend on the machine's mime.types, as package mime does.
var contentTypes = map[string]string{".html": "text/html; charset=utf-8", ".css": "text/css; charset=utf-8",
	".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}

// New returns a Console. It needs no closing.
func New(cfg Config) *Console {
	c := &Console{cfg: cfg, mux: http.NewServeMux(), running: make(chan struct{}, requestsMax),
		budget: rate.NewLimiter(bytesPerSecond, 4*bytesPerSecond)}
	c.sessions.byToken = make(map[tokenHash]session)
	c.cluster = newShared(statusPause, (&clusterSampler{admin: cfg.Admin}).sample)
	c.slots = newShared(usagePause, c.fetchSlots)
	c.hotKeys = newShared(usagePause, c.fetchHotKeys)
	for _, e := range endpoints {
		c.mux.HandleFunc(e.pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := c.serveAPI(w, r, e); err != nil {
				c.fail(w, err)
			}
		})
	}
	files, _ := fs.Glob(assets, "assets/*") // embedded files can always be listed and read
	for _, file := range files {
		pattern := "GET /console/" + path.Base(file)
		if path.Ext(file) == ".html" {
			pattern = "GET /{$}"
		}
		content, _ := assets.ReadFile(file)
		d := &document{contentType: contentTypes[path.Ext(file)], plain: content}
		c.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { d.send(w, r) })
	}
	return c
}

// securityHeaders let the page load only the console's own files, and forbid it to parse any string as HTML.
var securityHeaders = map[string]string{
	"Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
		"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
		"require-trusted-types-for 'script'; trusted-types 'none'",
	"Cache-Control":                "no-store",
	"Cross-Origin-Resource-Policy": "same-origin",
	"Referrer-Policy":              "same-origin",
	"X-Content-Type-Options":       "nosniff",
}

// ServeHTTP implements http.Handler.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout)) // only tests' writers have none
	for name, value := range securityHeaders {
		w.Header().Set(name, value)
	}
	if !knownHost(r.Host, c.cfg.Hosts()) {
		c.fail(w, errUnknownHost)
		return
	}
	c.mux.ServeHTTP(w, r)
}

var (
	errUnknownHost = status.Error(codes.PermissionDenied, "The Host header does not name this node. "+
		"Use the node's IP address, or add the name to its --console-hosts.")
	errCrossOrigin = status.Error(codes.PermissionDenied, "Other sites may not call the console.")
	errBusy        = status.Error(codes.ResourceExhausted, "The console of this node is busy.")
	errNotLoopback = status.Error(codes.PermissionDenied, "While users are off, keys are shown only on the node's "+
		"own machine. Open the console at localhost, for example through an SSH tunnel, or run `ostraka auth enable`.")
)

func (c *Console) serveAPI(w http.ResponseWriter, r *http.Request, e endpoint) error {
	if crossOrigin(r) {
		return errCrossOrigin
	}
	ctx, cancel := context.WithTimeout(r.Context(), callTimeout)
	defer cancel()
	id, err := c.authorize(r.WithContext(ctx), e)
	if err != nil {
		return err
	}
	select { // only now, so that strangers can't use up the bounds
	case c.running <- struct{}{}:
		defer func() { <-c.running }()
	default:
		return errBusy
	}
	if !c.budget.AllowN(time.Now(), e.cost) {
		return errBusy
	}
	q := &request{Request: r.WithContext(auth.NewContext(ctx, id)), id: id}
	d, err := e.serve(c, q)
	if err != nil {
		return err
	}
	w.Header().Set("Ostraka-Age-Ms", strconv.FormatInt(q.age.Milliseconds(), 10))
	if excess := q.read + d.send(w, r) - e.cost; excess > 0 {
		c.budget.ReserveN(time.Now(), min(excess, c.budget.Burst())) // later requests pay the debt
	}
	return nil
}

func (c *Console) authorize(r *http.Request, e endpoint) (*auth.Identity, error) {
	id, err := c.identify(r)
	if err != nil {
		return nil, err
	}
	if err := id.Require(e.need, "the console"); err != nil {
		return nil, err
	}
	if e.showsKeys && !c.showsKeys(r) {
		return nil, errNotLoopback
	}
	return id, nil
}

func (c *Console) showsKeys(r *http.Request) bool { return c.cfg.Guard.Enabled() || fromLoopback(r) }

var httpStatuses = map[codes.Code]int{
	codes.InvalidArgument:   http.StatusBadRequest,
	codes.Unauthenticated:   http.StatusUnauthorized,
	codes.PermissionDenied:  http.StatusForbidden,
	codes.ResourceExhausted: http.StatusTooManyRequests,
}

func (c *Console) fail(w http.ResponseWriter, err error) {
	s, isStatus := status.FromError(err)
	if !isStatus {
		s = status.Convert(c.cfg.Status(err))
	}
	code, listed := httpStatuses[s.Code()]
	text := s.Message()
	switch {
	case code == http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer") // Basic would open the browser's own dialog
	case errors.Is(err, context.DeadlineExceeded) || s.Code() == codes.DeadlineExceeded:
		text = "The cluster did not answer in time. A shard may have no leader."
	}
	if !listed {
		code = http.StatusServiceUnavailable
	}
	http.Error(w, text, code)
}
