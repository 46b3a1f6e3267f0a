package console

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
)

// document is the body of a response, encoded once however often it is sent.
type document struct {
	contentType    string
	plain, gzipped []byte
}

func newJSON(value any) (*document, error) {
	content, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	return &document{contentType: "application/json", plain: content}, nil
}

// newCompressedJSON is for a large document that is sent many times.
func newCompressedJSON(value any) (*document, error) {
	d, err := newJSON(value)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed) // the level is valid, and writes to a Buffer succeed
	_, _ = w.Write(d.plain)
	_ = w.Close()
	d.gzipped = b.Bytes()
	return d, nil
}

// send returns the size of the body.
func (d *document) send(w http.ResponseWriter, r *http.Request) int {
	body := d.plain
	if d.gzipped != nil && strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		body = d.gzipped
		w.Header().Set("Content-Encoding", "gzip")
	}
	w.Header().Set("Content-Type", d.contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	_, _ = w.Write(body) // it fails if the browser has gone
	return len(body)
}
