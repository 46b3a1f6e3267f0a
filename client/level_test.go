package client

import (
	"errors"
	"testing"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// staleCluster has three nodes: n1 leads and is at version 9, the others are behind and a second old, unless told otherwise.
func staleCluster(t *testing.T) (*fakeCluster, *Client) {
	f := newFakeCluster(t, 3, 1)
	f.put("k", []byte("v"), 0)
	f.node("n1").state = &fakeState{version: 9, age: time.Millisecond}
	for _, id := range []shard.NodeID{"n2", "n3"} {
		f.node(id).state = &fakeState{version: 5, age: time.Second}
	}
	return f, f.client()
}

// levels counts the reads that nodes got, by level.
func levels(f *fakeCluster) map[ostrakapb.ReadLevel]int {
	got := make(map[ostrakapb.ReadLevel]int)
	for _, n := range f.nodes {
		for _, r := range requests[*ostrakapb.GetRequest](n) {
			got[r.GetLevel()]++
		}
	}
	return got
}

func TestStaleReadsTellTheirState(t *testing.T) {
	_, c := staleCluster(t)
	for range 20 {
		v, err := c.Get(t.Context(), []byte("k"), StaleWithin(2*time.Second))
		if err != nil || v.Index != 105 && v.Index != 109 || v.Age != time.Second && v.Age != time.Millisecond || v.Token() == "" {
			t.Fatalf("%+v, %v", v, err)
		}
	}
	if v, err := c.Get(t.Context(), []byte("none")); !errors.Is(err, ErrNotFound) || v.Index != 109 || v.Age != 0 || v.Token() == "" {
		t.Errorf("a missing key: %+v, %v", v, err)
	}
}

// What a replica can't show is the leader's to answer, or refused where that was asked.
func TestReplicasThatAreTooOld(t *testing.T) {
	for name, old := range map[string]*fakeState{"behind": {version: 5, age: time.Hour}, "age not known": {version: 5}, "an earlier build": nil} {
		t.Run(name, func(t *testing.T) {
			f, c := staleCluster(t)
			for _, n := range f.nodes {
				n.state = old
			}
			get := func(opts ...ReadOption) (Value, error) { return c.Get(t.Context(), []byte("k"), opts...) }
			for what, demand := range map[string]ReadOption{"age": StaleWithin(time.Second), "token": AtLeast(c.TokenOf([]byte("k"), 9))} {
				before := levels(f)
				if v, err := get(Stale(), demand); err != nil || string(v.Value) != "v" || v.Age != 0 {
					t.Errorf("%s: %+v, %v", what, v, err)
				}
				after := levels(f)
				if after[0]-before[0] != 1 || after[ostrakapb.ReadLevel_READ_LEVEL_STALE]-before[ostrakapb.ReadLevel_READ_LEVEL_STALE] != 1 {
					t.Errorf("%s: the client asked %v, before %v", what, after, before)
				}
				if v, err := get(Stale(), demand, OrFail()); !errors.Is(err, ErrTooOld) || !errors.Is(err, ErrUnavailable) {
					t.Errorf("%s, or fail: %+v, %v", what, v, err)
				}
				if asked := levels(f); asked[0] != after[0] || asked[ostrakapb.ReadLevel_READ_LEVEL_STALE] != after[ostrakapb.ReadLevel_READ_LEVEL_STALE]+3 {
					t.Errorf("%s, or fail: not each replica was asked once: %v, before %v", what, asked, after)
				}
				for _, opts := range [][]ReadOption{{Stale(), demand}, {Stale(), demand, OrFail()}} {
					r := c.MultiGet(t.Context(), [][]byte{[]byte("k"), []byte("k")}, opts...)
					for _, r := range r {
						if strict := len(opts) == 3; errors.Is(r.Err, ErrTooOld) != strict || !strict && string(r.Value.Value) != "v" {
							t.Errorf("%s, multi-get with %d options: %+v", what, len(opts), r)
						}
					}
				}
			}
		})
	}
}

func TestReadOptionsAreChecked(t *testing.T) {
	_, c := staleCluster(t)
	for name, tc := range map[string]struct {
		opt  ReadOption
		want error
	}{
		"no age":          {StaleWithin(0), ErrInvalid},
		"negative age":    {StaleWithin(-time.Second), ErrInvalid},
		"garbage":         {AtLeast("garbage"), ErrInvalid},
		"watch's token":   {AtLeast(ReadToken(watchCut{}.Token("c1"))), ErrInvalid},
		"other cluster":   {AtLeast(newReadToken(ostrakapb.ClusterMark("c2"), nil)), ErrWrongCluster},
		"the empty one":   {AtLeast(""), nil},
		"another shard's": {AtLeast(newReadToken(ostrakapb.ClusterMark("c1"), map[shard.ID]seen{7: {1 << 60, 0}})), nil},
	} {
		if _, err := c.Get(t.Context(), []byte("k"), tc.opt); !errors.Is(err, tc.want) {
			t.Errorf("%s, get: %v", name, err)
		}
		if _, err := c.TTL(t.Context(), []byte("k"), tc.opt); tc.want != nil && !errors.Is(err, tc.want) {
			t.Errorf("%s, ttl: %v", name, err)
		}
		if r := c.MultiGet(t.Context(), [][]byte{[]byte("k")}, tc.opt); !errors.Is(r[0].Err, tc.want) {
			t.Errorf("%s, multi-get: %v", name, r[0].Err)
		}
		for _, err := range c.Scan(t.Context(), All(), tc.opt) {
			if !errors.Is(err, tc.want) {
				t.Errorf("%s, scan: %v", name, err)
			}
		}
	}
}

func TestTokensMerge(t *testing.T) {
	a := newReadToken(1, map[shard.ID]seen{1: {5, 50}, 2: {7, 0}})
	b := newReadToken(1, map[shard.ID]seen{1: {6, 0}, 3: {1, 1}})
	merged, err := MergeTokens(a, "", b)
	if want := newReadToken(1, map[shard.ID]seen{1: {6, 50}, 2: {7, 0}, 3: {1, 1}}); err != nil || merged != want {
		t.Errorf("%q, %v, want %q", merged, err, want)
	}
	if none, err := MergeTokens("", ""); none != "" || err != nil {
		t.Errorf("of nothing: %q, %v", none, err)
	}
	if _, err := MergeTokens(a, newReadToken(2, map[shard.ID]seen{1: {}})); !errors.Is(err, ErrWrongCluster) {
		t.Errorf("of two clusters: %v", err)
	}
	if _, err := MergeTokens(a, "garbage"); !errors.Is(err, ErrInvalid) {
		t.Errorf("with garbage: %v", err)
	}
}
