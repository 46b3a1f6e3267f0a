// Package client is the Go client of an Ostraka cluster.
//
//	c, err := client.New(ctx, []string{"127.0.0.1:7400"})
//	if err != nil { … }
//	defer c.Close()
//	_, err = c.Set(ctx, []byte("greeting"), []byte("hello"), client.WithTTL(time.Hour))
//	v, err := c.Get(ctx, []byte("greeting")) // v.Value, v.Version, v.TTL
//
// Any node's address will do as an endpoint: the client fetches the cluster's map from it, and then sends each
// key to the leader of its shard directly. One Client serves a whole process; all methods may be called from
// many goroutines, and a context that ends, ends the call.
//
// # Reads
//
// Reads are linearizable: they see every write that was acknowledged before they began, whoever made it. Others cost less:
//
//   - [Stale] sees some past state, of any replica, and works without a leader.
//   - [StaleWithin] bounds how old it may be. What a replica can't show is asked of the leader, or refused with [OrFail].
//   - [ByLease] is as good as linearizable while clocks run alike, where the nodes are told to allow it.
//
// Answers tell which [State] they show, and State.Token names it: with [AtLeast] a later read, at any level and of any process, sees no less.
// So a session that keeps the token of what it has read and written ([MergeTokens]) sees its own writes and never goes back in time:
//
//	set, err := c.Set(ctx, key, value)
//	v, err := c.Get(ctx, key, client.Stale(), client.AtLeast(set.Token()))
//
// Reads are sent again as often as the deadline allows.
//
// Two options make stale reads faster still: [WithNearCache] answers them in this process, as new as they demand, and [WithHedging] asks a second
// replica where the first takes long.
//
// # Writes, and the two ways in which they fail
//
// A write that returns nil is on the disks of a majority. A write that fails is one of two things, which are
// never merged:
//
//   - not done: [ErrUnavailable], or an error that says what was wrong with it ([ErrLimit], [ErrInvalid],
//     [ErrNotInteger], …). Nothing was changed. The client has tried again itself until the deadline; the
//     caller may too.
//   - [ErrOutcomeUnknown]: a request was sent, and what became of it could not be learnt: the deadline came first, or
//     the cluster does not know any more. It may have been done, or may yet be. What to do depends on the write: a
//     plain Set or Delete can be repeated if nobody else writes the key; otherwise read the key, or make the write
//     conditional ([IfVersion], [Client.CompareAndSet]), so that a repetition cannot do it twice.
//
// # Exactly once
//
// A write whose answer did not come, because its connection broke, its node fell silent or its leader lost office, is
// sent again by the client until the deadline, and yet done once: the shard knows it by its number, and answers what
// the first sending came to. That holds for every write, an Increment and an Append too, and for a condition that was
// not met, whatever the key holds by then.
//
// A shard keeps a client for an hour after its last write, or shorter where more than 65,536 clients wrote to it
// meanwhile, and for each the results that it waits for: up to 16,384, and 16 MiB for all clients together. Of a Set or
// Delete that returns a previous value of more than 64 KiB it keeps only that it was done. A write that is sent again
// later than that is reported as [ErrOutcomeUnknown]; it is never done twice. What a caller repeats itself is another
// write to the cluster, and so is what it does after its process was started again.
//
// A condition that was not met is an error of its own, [ErrConditionNotMet], so that it cannot be overlooked; as
// a [*ConditionError] it tells the version that the key has.
//
// # Several keys at once
//
// [Client.Atomic] does several operations on keys of one slot together or not at all, if some comparisons hold. A hash tag, as in
// "{order-7}:total", puts keys into one slot.
//
// # Many keys
//
// [Client.MultiGet], [Client.MultiSet] and [Client.MultiDelete] join the keys of each node into requests of
// up to 256 keys or 1 MiB, and report for each key; they are not atomic. [Client.Scan] merges the shards'
// keys into one ordered sequence with a page of each shard in memory, and is resumed with [After].
//
// # Changes
//
// [Client.Watch] follows the keys of a range: every change once, those of a key in order, over failures of nodes and changes of leaders. A
// [Token] says how far a watch is, and another watch goes on from it. Nodes hold the latest changes only: a watch that is
// too late ends with a [*CompactedError], which tells where to begin again.
//
// # Leases and locks
//
// [Client.Grant] makes a key that this client keeps alive, and [WithLease] attaches others to it: they vanish with it, all at once, when
// the client is done or dead. [Client.Lock] builds a lock on that. What a lock can't promise, and how its fencing token makes up for it, is
// said at [Lock]: read that before you rely on one.
//
// # Time
//
// A call ends at its context's deadline, or after [WithTimeout] if it has none. Within it, a read that a node
// leaves unanswered for [WithAttemptTimeout] goes to another replica, a write only if the node says nothing at all;
// retries pause with jitter and draw from one budget ([WithRetryBudget]).
//
// A shard of which more is asked than it can do refuses what has waited for too large a part of its time. While it goes on with that, the client
// sends little more than is answered, and other calls fail at once, with an [*OverloadedError] that says when to come back: waiting for their
// deadline would not help them, and only make others late. So does a call that finds over 1024 under way, and more before its shard than that has lately
// answered in half the time that the call is given. The keys of a multi-operation wait for their turn instead, for up to half of its time, as long as
// the shard answers some and fewer calls are under way.
//
// # Tracing and metrics
//
// [WithTracing] and [WithMetrics] tell OpenTelemetry of each call, retries included.
//
// # Tests
//
// Package clienttest runs a cluster of real nodes inside a test's process.
//
// # Inside
//
// The package owns routing, retries and the client's end of sessions (session.go). It refuses to know what nodes do with requests:
// everything it learns comes from answers, and of errors it reads the typed detail (errors.go), never the text. Read routes.go for the map
// and the leaders, then call.go for the way of one operation; atomic.go, multirounds.go and scan.go build on both; watch.go and watchfeed.go follow
// changes, and nearcache.go what they leave true; hedge.go asks twice; lease.go keeps keys alive; throttle.go holds back what an overloaded shard would refuse, backlog.go what would wait too long; node.go has the connections, and how the
// client knows that a request has left.
//
// Goroutines: calls run on their callers'. Fetching a newer map has one of its own (routes.go), and each shard that is
// watched two (watchfeed.go), each lease one (lease.go), a near cache one and one more for each shard (nearcache.go), all joined by Close; multi-operations and scans start some that end before they return. A
// Client's mutable state is the pointer to the immutable routes with an atomic leader for each shard, the pool of connections,
// the feeds of its watches, the sessions' numbers, the throttles and the retry budget, the last five behind mutexes of their own, none held during
// a call.
package client
