package main

import (
	"encoding/json"
	"strings"
	"testing"
)

// However JSON logs were asked for, and however early the command fails, the error is JSON.
func TestStartupErrorsAreJSON(t *testing.T) {
	for _, test := range []struct {
		args string
		env  map[string]string
	}{
		{args: "server --log-format json"},
		{args: "server --log-format json --log-level loud"},
		{args: "server --nonsense --log-format json"},
		{args: "server --max-memory much --log-format=json"},
		{args: "server extra", env: map[string]string{"OSTRAKA_LOG_FORMAT": "json"}},
		{args: "server --config " + configFile(t, "aa = 1\nlog-format = 'json'")},
		{args: "server --nonsense --config " + configFile(t, "log_format = 'json'")},
		{args: "dev --nodes -1 --log-format json"},
		{args: "dev --nodes -1 -- --log-format json"},
		{args: "dev --nodes many -- --log-format json"},
	} {
		got := newFake().ostraka(t, "", test.env, strings.Fields(test.args)...)
		var record struct{ Level, Msg string }
		if err := json.Unmarshal([]byte(got.errOut), &record); err != nil || record.Level != "ERROR" || record.Msg == "" ||
			got.code != exitUsage {
			t.Errorf("%s: %+v, %v", test.args, got, err)
		}
	}
}
