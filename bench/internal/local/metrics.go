package local

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// Get asks a node's HTTP listener for a path. The caller closes what it returns. It needs Options.HTTP.
func (p *Process) Get(ctx context.Context, path string) (io.ReadCloser, error) {
	scheme, via := "http://", http.DefaultClient
	if p.security != nil {
		scheme, via = "https://", p.security.http
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+p.HTTPAddress+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := via.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("%s: %s", req.URL, resp.Status)
	}
	return resp.Body, nil
}

// Metrics calls sample for each line of a node's metrics. It needs Options.HTTP.
func (p *Process) Metrics(ctx context.Context, sample func(name, labels string, value float64)) error {
	body, err := p.Get(ctx, "/metrics")
	if err != nil {
		return err
	}
	defer body.Close()
	lines := bufio.NewScanner(body)
	for lines.Scan() {
		line := lines.Text()
		cut := strings.LastIndexByte(line, ' ')
		if strings.HasPrefix(line, "#") || cut < 0 {
			continue
		}
		value, err := strconv.ParseFloat(line[cut+1:], 64)
		if err != nil {
			continue
		}
		name, labels, _ := strings.Cut(line[:cut], "{")
		sample(name, labels, value)
	}
	return lines.Err()
}
