package main

import (
	"strings"
	"testing"
)

func TestPasswordOnStdin(t *testing.T) {
	read := func(input string) (string, error) {
		return (&app{in: strings.NewReader(input), ctx: t.Context()}).readNewPassword("alice")
	}
	for input, want := range map[string]string{
		"pä ss":                            "pä ss",
		"pä ss\n":                          "pä ss",
		"pä ss\r\n":                        "pä ss",
		"\ufeffpä ss\r\n\r\n":              "pä ss",
		"\xff\xfep\x00\xe4\x00\n\x00":      "pä", // PowerShell's UTF-16
		" pass \n":                         " pass ",
		strings.Repeat("x", 1024) + "\r\n": strings.Repeat("x", 1024),
	} {
		if got, err := read(input); got != want || err != nil {
			t.Errorf("%.20q: got %.20q, %v", input, got, err)
		}
	}
	for input, cause := range map[string]string{
		"":                             "empty",
		"\ufeff\r\n":                   "empty",
		"alice\nsecret\n":              "more than one line",
		"s\x00e\x00":                   "UTF-16",
		"secret\x1b[D":                 "control character",
		strings.Repeat("secret", 171):  "longer than",
		strings.Repeat("secret", 1000): "larger than",
	} {
		if _, err := read(input); err == nil || !strings.Contains(err.Error(), cause) ||
			strings.Contains(err.Error(), "secret") {
			t.Errorf("%.20q: got %v, want %q", input, err, cause)
		}
	}
}
