package main

import "testing"

func TestCommitOfVersion(t *testing.T) {
	for version, want := range map[string]string{
		"v0.0.0-20261226015155-856995a0b1c2":        "856995a0b1c2",
		"v1.2.4-0.20261226015155-856995a0b1c2":      "856995a0b1c2",
		"v1.3.0-rc.1.0.20261226015155-856995a0b1c2": "856995a0b1c2",
		"v1.2.3":  "",
		"(devel)": "",
	} {
		if got := commitOfVersion(version); got != want {
			t.Errorf("%s: got %q, want %q", version, got, want)
		}
	}
}
