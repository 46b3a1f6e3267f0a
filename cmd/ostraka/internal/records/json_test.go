package records

import (
	"strings"
	"testing"
	"time"
)

func lines(text ...string) string { return strings.Join(text, "\n") + "\n" }

func TestJSONLines(t *testing.T) {
	jsonl := ReadOptions{Format: JSONLines}
	checkCases(t, []readCase{
		{"base64", `{"key_base64":"/w==","value_base64":"AA=="}`, jsonl, want("\xff=\x00")},
		{"other members", `{"key":"a","x":[{}],"value":"","version":7,"ttl_ms":1500}`, jsonl, want("a= ttl 1.5s")},
		{"values as written", `{"key":1.0,"value":{"a": [1, "}"]}}`, jsonl, want(`1.0={"a": [1, "}"]}`)},
		{"leases", lines(`{"key":"a","value":"","ttl_ms":5,"lease":"l"}`, `{"key":"b","value":"","lease":""}`), jsonl, want("a= ttl 5ms with l", "b=")},
		{"TTLs", lines(`{"key":"a","value":1,"ttl_ms":60.000}`, `{"key":"b","value":1,"TTL_ms":"5"}`, `{"key":"c","value":1,"ttl_ms":null}`),
			jsonl, want("a=1 ttl 60ms", "b=1 ttl 5ms", "c=1")},
		{"TTL by another name", lines(`{"key":"a","value":1,"ttl":60}`, `{"ttl":60,"key":"b","value":1}`), jsonl,
			want(`? line 1: "ttl" is not read; ttl_ms is…`, "a=1", "b=1")},
		{"TTL named", `{"key":"a","value":1,"ttl":60}`, ReadOptions{TTLColumn: "ttl", TTLUnit: time.Second}, want("a=1 ttl 1m0s")},
		{"bad lines", lines(`{"key":"a",`, `{"key":"a"}`, `{"key":"","value":""}`, `{"key":"a","key_base64":"YQ==","value":""}`,
			`{"key":"a","value_base64":"%"}`, `{"key":"a","value":"","ttl_ms":-1}`, `[1]`, `{"key":"b","value":"2"}`), jsonl,
			want("! line 1: invalid JSON…", `! line 2: missing: no "value"…`, "! line 3: the key is empty", `! line 4: both "key" and "key_base64"…`,
				`! line 5: "%" is not base64`, `! line 6: TTL "-1" is not positive…`, `! line 7: "[1]" is not a JSON object`, "b=2")},
		{"first line cut in a string", lines(`{"key":"a`, `{"key":"b","value":2}`), jsonl, want("! line 1: invalid JSON…", "b=2")},
		{"member twice", lines(`{"key":"a","value":"{\"\\","x":{"key":[{"a":1}]}}`, `{"key":"a","value":1,"v\u0061lue":2}`), jsonl,
			want(`a={"\`, `! line 2: the member "value" is given twice`)},
		{"bytes never change silently", lines("{\"key\":\"\xff\",\"value\":\"\"}", `{"key":"\ud800\ufffd","value":""}`, `{"key":"\ufffd","value":"\\ud800�"}`),
			jsonl, want("! line 1: not UTF-8…--encoding…", "! line 2: half of a surrogate pair…", `�=\ud800�`)},
		{"chosen members", `{"id":7,"name":"x","ttl_ms":5}`, ReadOptions{KeyColumn: "id", ValueColumn: "name"}, want("7=x ttl 5ms")},
		{"whole line", `{"id":"k" }` + "\r\n", ReadOptions{KeyColumn: "id", ValueColumn: "0"}, want(`k={"id":"k" }`)},
		{"other records are no map", lines(`{"id":1}`, `{"id":2}`), ReadOptions{Format: JSON}, want("! line 1: missing…", "! line 2: missing…")},
		{"one other record is no map", `{"id":1}`, jsonl, want("!! the input is a single JSON object…--key-column…--format json-object")},
		{"Consul", `{"key":"a","flags":0,"value":"MQ=="}`, jsonl, want("? line 1: …Consul…", "a=MQ==")},
	})
}

func TestJSONDocuments(t *testing.T) {
	const a, b = `{"key":"a","value":1}`, `{"key":"b","value":2}`
	json := ReadOptions{Format: JSON}
	checkCases(t, []readCase{
		{"empty array", "[ ]", json, nil},
		{"empty object", "{}", json, nil},
		{"bad elements", "[" + a + `,7,{"key":"x"},` + b + "]", json, want("a=1", "! line 1: record 2: …not a JSON object", "! line 1: record 3: missing…", "b=2")},
		{"indented values", "[{\"key\": \"a\", \"value\": {\n  \"n\": 1\n}}]", json, want(`a={"n":1}`)},
		{"trailing comma", "[" + a + ",]", json, want("a=1")},
		{"missing comma", lines("[", a, b, "]"), json, want("a=1", "!! line 3: invalid JSON: expected a comma or ]…")},
		{"broken element", lines("[", `{"key":"a,"value":1},`, b, "]"), json, want("!! line 2: record 1: invalid JSON…")},
		{"truncated", "[" + a + ",", json, want("a=1", "!! line 1: the JSON is truncated…")},
		{"truncated in a number", `{"a":1,"b":12`, json, want("a=1", "!! line 1: …the JSON is truncated…")},
		{"text after the end", "[" + a + "] x", json, want("a=1", "!! line 1: invalid JSON…")},
		{"comment", lines("// users", "[", a, "]"), json, want("? line 1: what is above the JSON…", "a=1")},
		{"array below other text", lines("users:", "[", a, "]"), json, want("! line 1: …", "!! line 2: a JSON array begins here…")},
		{"long element", `[{"key":"a","value":"` + strings.Repeat("x", 100) + `"},` + b + "]", ReadOptions{LineBytesMax: 50},
			want("! line 1: record 1: record is too long: 122 bytes…", "b=2")},
		{"map", `{"a":{"n":1},"":1,"b":null,"c":[1],"header":true}`, json, want(`a={"n":1}`, "! line 1: the key is empty", `! line 1: key "b": the value is null`, "c=[1]", "header=true")},
		{"map or record", `{"a":1,"key":"k","value":"v"}`, json, want("? line 1: …--format json-object", "k=v")},
		{"map as named", `{"key":"k","value":"v"}`, ReadOptions{Format: JSONObject}, want("key=k", "value=v")},
		{"wrapped records", `{"count":1,"items":[` + a + "]}", json, want(`!! the records seem to be inside the member "items" → …jq '.["items"]'…`)},
	})
}

func TestEtcd(t *testing.T) {
	const header, pair = `"header":{"cluster_id":1,"revision":2}`, `{"key":"L2E=","create_revision":2,"mod_revision":2,"version":1`
	checkCases(t, []readCase{
		{"no keys", "{" + header + "}", ReadOptions{}, nil},
		{"empty value, binary key", "{" + header + `,"kvs":[` + pair + `},{"key":"/w==","value":"AA=="}]}`, ReadOptions{}, want("/a=", "\xff=\x00")},
		{"other order, lease, limit", `{"count":9,"kvs":[` + pair + `,"lease":7587}],"more":true,` + header + "}", ReadOptions{Format: JSONLines},
			want("? line 1: the key has an etcd lease…", "/a=", "? line 1: etcdctl left out keys…")},
		{"another command's output", "{" + header + `,"members":[]}`, ReadOptions{}, want("!! line 1: …not the result of a get…")},
		{"pairs", pair + `,"value":"MQ=="}`, ReadOptions{}, want("? line 1: …decoded from base64…", "/a=1")},
		{"pairs as written", pair + `,"value":"MQ=="}`, ReadOptions{KeyColumn: "key", ValueColumn: "value"}, want("L2E==MQ==")},
		{"pairs, already decoded", `{"key":"/a","mod_revision":2,"value":"1"}`, ReadOptions{}, want("? line 1: …stored as written", "/a=1")},
		{"pairs, perhaps decoded", `{"key":"/app","mod_revision":2,"value":"true"}`, ReadOptions{}, want("!! line 1: …may or may not be base64…")},
	})
}
