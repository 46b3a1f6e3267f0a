package server

import (
	"testing"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/store"
)

func TestSetWithALease(t *testing.T) {
	f := serve(t, newFakeNode(t))
	ctx := t.Context()
	set := func(r *ostrakapb.SetRequest) error {
		_, err := f.kv.Set(ctx, r)
		return err
	}
	lease := []byte("{l}")
	if err := set(&ostrakapb.SetRequest{Key: lease, TtlMs: 5000}); err != nil {
		t.Fatal(err)
	}
	if err := set(&ostrakapb.SetRequest{Key: []byte("{l}k"), Value: []byte("v"), Lease: lease}); err != nil {
		t.Fatal(err)
	}
	if got, err := f.kv.Get(ctx, &ostrakapb.GetRequest{Key: []byte("{l}k")}); err != nil || string(got.GetValue()) != "v" || got.GetTtlMs() != 5000 || !got.GetLeased() {
		t.Errorf("attached: %v, %v", got, err)
	}
	if got, err := f.kv.Get(ctx, &ostrakapb.GetRequest{Key: lease}); err != nil || got.GetLeased() {
		t.Errorf("the lease: %v, %v", got, err)
	}
	long := append([]byte("{l}"), make([]byte, store.LeaseNameBytesMax)...)
	for _, c := range []struct {
		name   string
		r      *ostrakapb.SetRequest
		reason ostrakapb.Reason
		about  string // field or limit
	}{
		{"no such lease", &ostrakapb.SetRequest{Key: []byte("{l}k"), Lease: []byte("{l}other")}, ostrakapb.Reason_REASON_NO_LEASE, ""},
		{"another slot", &ostrakapb.SetRequest{Key: []byte("k"), Lease: lease}, ostrakapb.Reason_REASON_INVALID, "lease"},
		{"itself", &ostrakapb.SetRequest{Key: lease, Lease: lease}, ostrakapb.Reason_REASON_INVALID, "lease"},
		{"with a TTL", &ostrakapb.SetRequest{Key: []byte("{l}k"), TtlMs: 1, Lease: lease}, ostrakapb.Reason_REASON_INVALID, "lease"},
		{"keeping one", &ostrakapb.SetRequest{Key: []byte("{l}k"), KeepTtl: true, Lease: lease}, ostrakapb.Reason_REASON_INVALID, "lease"},
		{"attached itself", &ostrakapb.SetRequest{Key: []byte("{l}m"), Lease: []byte("{l}k")}, ostrakapb.Reason_REASON_INVALID, "lease"},
		{"a long name", &ostrakapb.SetRequest{Key: []byte("{l}k"), Lease: long}, ostrakapb.Reason_REASON_LIMIT, exec.LimitLeaseName},
	} {
		d := wantReason(t, set(c.r), c.reason)
		if d.GetField()+d.GetLimit() != c.about || d.GetOutcome() != notDone {
			t.Errorf("%s: %v", c.name, d)
		}
	}
}

func TestLeasesNeedTheirLevel(t *testing.T) {
	n := newFakeNode(t)
	n.level = 2
	f := serve(t, n)
	_, err := f.kv.Set(t.Context(), &ostrakapb.SetRequest{Key: []byte("{l}k"), Lease: []byte("{l}")})
	wantReason(t, err, ostrakapb.Reason_REASON_NO_LEADER) // to be tried again: this node may be behind
}
