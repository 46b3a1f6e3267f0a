package records

import (
	"strings"
	"testing"
	"time"
)

var (
	csv = ReadOptions{Format: CSV}
	tsv = ReadOptions{Format: TSV}
)

func chosen(key, value string) ReadOptions {
	return ReadOptions{Format: CSV, KeyColumn: key, ValueColumn: value}
}

func TestRows(t *testing.T) {
	noHeader := ReadOptions{Format: CSV, NoHeader: true}
	checkCases(t, []readCase{
		{"empty input", "", csv, nil},
		{"only empty rows", ",,\n \n", csv, nil},
		{"quotes", "key,value\n\"a,\"\"b\",\"x\r\ny\n\"\r\nc,d\"e\n", csv, want("a,\"b=x\r\ny\n", `c=d"e`)},
		{"text after a quote", "key,value\n\"a\"x,1\nb,2\n", csv, want("! line 2: text after a closing quote, at byte 4…", "b=2")},
		{"open quote", "key,value\na,1\n\"b,2\nc,3\n", csv, want("a=1", "! lines 3 to 4: a quoted cell has no closing quote")},
		{"short row", "key,value\na\nb,2\n", csv, want(`! line 2: value: missing: the row "a" has no column 2`, "b=2")},
		{"short row without its TTL", "key,value,ttl_ms,lease\na,1\n", csv, want("a=1")},
		{"long row", "key,value\na,hello, world\nb,2,,\n", csv, want("! line 2: 3 columns, expected 2…", "b=2")},
		{"long row without a header", "a,hello, world\nb,2,,\n", noHeader, want("! line 1: 3 columns, expected 2…", "b=2")},
		{"very long row", "key,value\n" + strings.Repeat(",", columnsMax) + "\n", csv, want("! line 2: more than 65536 columns")},
		{"empty key", "key,value\n,1\n", csv, want("! line 2: the key is empty")},
		{"CR as data", "key,value\na,x\ry\n", csv, want("? line 2: a carriage return is read as data…", "a=x\ry")},
		{"CR as data in the first line", "a,x\ry\nb,2\n", noHeader, want("? line 1: a carriage return…", "a=x\ry", "b=2")},
		{"CR line ends", "a,\"1\"\rb,\"x\ry\"\rc\r", noHeader, want("a=1", "b=x\ry", "! line 4: …")},
		{"mixed line ends", "key,value\na,1\rb,2\r", csv, want("! line 2: …mix CR and LF…")},
		{"base64", "key,value,key_base64,value_base64,version,ttl_ms\na,,,,3,\n,,/w==,AAE=,4,250\na,b,/w==,,1,\n", csv,
			want("a=", "\xff=\x00\x01 ttl 250ms", "! line 4: key: given twice, in columns 1 and 3")},
		{"two exports", "key,key_base64,value\na,,1\nkey,key_base64,value\nkey,,value\n", csv, want("a=1", "key=value")},
		{"a row like the header", "key,value\nkey,value\n", csv, want("? line 2: the row equals the header…", "key=value")},
		{"a total", "key,value\na,1\nTotal,1\n\n", csv, want("a=1", "Total=1", "? line 3: the last row looks like a total…")},
		{"spaces", "key, value\na, \"x\"\n", csv, want("? line 1: …--trim-space", `a= "x"`)},
		{"spaces trimmed", "key , value\n a , \" x, y \" \nb,\" \"\n", ReadOptions{Format: CSV, TrimSpace: true}, want("a= x, y ", "b= ")},
		{"long line", "a,1\n" + strings.Repeat("x", 200_000) + "\nb,2\n", ReadOptions{Format: CSV, NoHeader: true, LineBytesMax: 70_000},
			want("a=1", "! line 2: record is too long: 200001 bytes…", "b=2")},
		{"long quoted cell", "a,\"12345\n12345\n12345\n", ReadOptions{Format: CSV, NoHeader: true, LineBytesMax: 20},
			want("! lines 1 to 3: record is too long: over 20 bytes…")},
	})
}

func TestHeaders(t *testing.T) {
	numbered := chosen("1", "2")
	checkCases(t, []readCase{
		{"title rows", "Report; \"final,,\n,,\n# by: me\nkey;value\na;1,5\n", csv, want(`? line 4: this is the header…Report;…`, "a=1,5")},
		{"title with an open quote", "\"Report\nkey,value\na,1\n", csv, want("? line 2: this is the header…", "a=1")},
		{"a name over two lines", "\"note\n(optional)\",key,value\nx,a,1\n", csv, want("a=1")},
		{"sep line", "sep=~\nkey~value\na,b~1\n", csv, want("a,b=1")},
		{"sep line, no header", "sep=;\na;1,5\n", ReadOptions{Format: CSV, NoHeader: true}, want("a=1,5")},
		{"commas named TSV", "key,value\na,\"C:\\temp\"\n", tsv, want(`a=C:\temp`)},
		{"delimiter as given", "key;value\n", ReadOptions{Format: CSV, Delimiter: ','}, want(`!! no column "key" in the header "key;value"…`)},
		{"letter as delimiter", "", ReadOptions{Format: CSV, Delimiter: 'x'}, want("!! the delimiter must be…")},
		{"exact name wins", "Key,key,value\nx,a,1\n", csv, want("a=1")},
		{"name twice", "key,value,key\na,1,b\n", csv, want(`!! several columns are named "key" → choose one by its number…`)},
		{"name twice, in other cases", "KEY,value,Key\n", csv, want(`!! several columns are named "key"…`)},
		{"name twice, chosen", "key,value,key\na,1,b\n", chosen("3", ""), want("b=1")},
		{"missing name", "Title\nkey;text\na;1\n", csv, want(`!! no column "value" in the header "key;text" → …--no-header…`)},
		{"long header", strings.Repeat("column,", 1000), csv, want(`!! no column "key" in the header "column,…,co"... → …`)},
		{"name and number", "id,name,Mail\n1,ann,a@x\n", chosen("mail", "2"), want("a@x=ann")},
		{"number beyond the header", "a,b\nc,d,e\n", chosen("3", "1"), want(`!! no column "3" in the header "a,b"…`)},
		{"numbers", "alice,x\nbob,y\n", numbered, want(`? line 1: "alice,x" is taken as the header…--no-header`, "bob=y")},
		{"numbers, title", "Users,\n,\nid,name\n7,ann\n", numbered, want("? line 3: this is the header…", `? line 3: "id,name" is taken…`, "7=ann")},
		{"number as name", "alice,1\nbob,2\n", numbered, want("!! column 1 is ambiguous…--no-header…")},
		{"numbers as names", "2,1\n4,3\n", numbered, want("!! column 1 is ambiguous…")},
		{"number as name beside a name", "id,x,1\na,b,c\n", chosen("id", "1"), want("a=c")},
		{"years as names", "2020,2021\na,b\n", chosen("2021", "2020"), want("? line 1: …taken as the header…", "b=a")},
		{"header of pandas", "0,1\na,b\n", chosen("0", "1"), want("? line 1: …taken as the header…", "a=b")},
		{"no header, name", "a,b\n", ReadOptions{Format: CSV, KeyColumn: "id", NoHeader: true}, want(`!! there is no header…"id"…`)},
		{"no header, more columns", "a,1,x\n", ReadOptions{Format: CSV, NoHeader: true, ValueColumn: "2"}, want("a=1")},
		{"no header, semicolons", "a;1\n", ReadOptions{Format: CSV, NoHeader: true}, want("? line 1: the delimiter is taken to be ';'…", "a=1")},
		{"no header, decimal commas", "a;1,5\n", ReadOptions{Format: CSV, NoHeader: true}, want("? line 1: …--delimiter ';'", "a;1=5")},
		{"no header, but there is one", "Key,Value\n", ReadOptions{Format: CSV, NoHeader: true}, want("? line 1: the row looks like a header…", "Key=Value")},
		{"skipped lines", "x,y\na,1\nb\n", ReadOptions{Format: CSV, NoHeader: true, SkipLines: 1}, want("a=1", "! line 3: …")},
		{"whole line", "0041;\"A\nB\";Lu\r\n", ReadOptions{Format: CSV, NoHeader: true, Delimiter: ';', ValueColumn: "0"}, want("0041=0041;\"A\nB\";Lu")},
	})
}

func TestTTLAndLeaseColumns(t *testing.T) {
	const export = "key,value,key_base64,value_base64,version,ttl_ms,lease,lease_base64\n"
	checkCases(t, []readCase{
		{"spellings", "Key,Value,TTL (ms)\na,1,60000.0\nb,2,\n", csv, want("a=1 ttl 1m0s", "b=2")},
		{"chosen columns keep it", "id,name,ttl_ms\na,1,5\n", chosen("id", "name"), want("a=1 ttl 5ms")},
		{"chosen as the value", "key,ttl_ms\na,5\n", chosen("", "ttl_ms"), want("a=5")},
		{"chosen columns of an export", export + "a,,,PTE=,1,5,l,\n", chosen("key", "2"), want("a==1 ttl 5ms with l")},
		{"twice", "key,value,ttl_ms,ttl_ms\n", csv, want(`!! several columns are named "ttl_ms"…`)},
		{"another name", "key,value,bottle,Expires At\na,1,x,5\n", csv, want(`? line 1: "Expires At" is not read; ttl_ms is…--ttl-column…`, "a=1")},
		{"named", "key,value,ttl\na,1,1.1\n", ReadOptions{Format: CSV, TTLColumn: "ttl", TTLUnit: time.Second}, want("a=1 ttl 1.1s")},
		{"named but not there", "key,value\n", ReadOptions{Format: CSV, TTLColumn: "ttl"}, want(`!! no column "ttl"…`)},
		{"numbered", "a,1,5\n", ReadOptions{Format: CSV, NoHeader: true, TTLColumn: "3"}, want("a=1 ttl 5ms")},
		{"ignored", "key,value,ttl,ttl_ms,lease\na,1,2,3,4\n", ReadOptions{Format: CSV, IgnoreColumns: []string{"TTL", "ttl_ms", "lease"}}, want("a=1")},
		{"lease", "KEY,VALUE,LEASE\na,1,l\n", csv, want("a=1 with l")},
		{"lease beside chosen columns", "plate,model,lease\na,Golf,36 months\n", chosen("plate", "model"), want(`? line 1: "lease" is not read…`, "a=Golf")},
	})
}

func TestTSVDialects(t *testing.T) {
	const export = "key\tvalue\tkey_base64\tvalue_base64\tversion\tttl_ms\tlease\tlease_base64\n"
	const row = "a\t\"C:\\temp \"\"x\"\"\""
	in := func(d Dialect) ReadOptions { return ReadOptions{Format: TSV, Dialect: d} }
	checkCases(t, []readCase{
		{"escapes", "key\tvalue\na\\tb\tx\\ny\\\\z\\q\\\n", tsv, want("? line 2: backslashes…--tsv-dialect raw…", "a\tb=x\ny\\z\\q\\")},
		{"other backslashes", "key\tvalue\tnote\na\tC:\\x\t\\n\n", tsv, want(`a=C:\x`)},
		{"quotes that may be data", "key\tvalue\na\t\"x\"\n", tsv, want("? line 2: …stored with its quotes…--tsv-dialect quoted…", `a="x"`)},
		{"doubled quotes", "key\tvalue\n" + row, tsv, want(`!! line 2: …quoted as a spreadsheet…--tsv-dialect quoted…--format csv --delimiter '\t'…`)},
		{"quoted line break", "key\tvalue\tnote\na\t1\t\"x\ny\tz\"\n", tsv, want("!! line 2: …goes on after a tab or line break…--tsv-dialect quoted…")},
		{"quoted tab", "key\tvalue\tnote\na\t\"x\ty\"\n", tsv, want("!! line 2: …goes on after a tab or line break…")},
		{"lone quotes", "key\tvalue\na\t\"x\nb\t\"y\n", tsv, want("? line 2: …stored with its quotes…", `a="x`, `b="y`)},
		{"quoted header", "\"key\"\t\"value\"\n" + row, tsv, want(`a=C:\temp "x"`)},
		{"quoted", "key\tvalue\n" + row, in(Quoted), want(`a=C:\temp "x"`)},
		{"as CSV", "key\tvalue\n" + row, ReadOptions{Format: CSV, Delimiter: '\t'}, want(`a=C:\temp "x"`)},
		{"raw", "key\tvalue\n" + row, in(Raw), want(`a="C:\temp ""x"""`)},
		{"escaped", "key\tvalue\n" + row, in(Escaped), want("a=\"C:\temp \"\"x\"\"\"")},
		{"export", export + row, tsv, want("a=\"C:\temp \"\"x\"\"\"")},
		{"export that a spreadsheet saved again", strings.Replace(export, "\n", "\r\n", 1) + row, tsv, want("!! line 2: …quoted as a spreadsheet…")},
		{"export without a name", export + "a\t\\n\n", ReadOptions{}, want("a=\n")},
		{"export from before formulas were encoded", export + "=a\t+1\t\t\t1\t\t\t\n", tsv, want("=a=+1")},
		{"another delimiter", "", ReadOptions{Format: TSV, Delimiter: ';'}, want("!! the delimiter of a TSV file is a tab → add --format csv")},
	})
}
