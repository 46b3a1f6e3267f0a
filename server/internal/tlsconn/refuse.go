package tlsconn

import (
	"bytes"
	"fmt"
	"io"
	"strconv"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
)

// refuseGRPC fails each call of a plaintext client with a status that says why. A closed connection would leave it
// guessing. The requests are not decoded, and never reach the gRPC server.
func refuseGRPC(conn io.ReadWriter) {
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(conn, preface[:3]); err != nil || string(preface[:3]) != "PRI" {
		refuseHTTP(conn)
		return
	}
	if _, err := io.ReadFull(conn, preface[3:]); err != nil {
		return
	}
	framer := http2.NewFramer(conn, conn)
	framer.SetMaxReadFrameSize(16 << 10)
	for err := framer.WriteSettings(); err == nil; {
		var frame http2.Frame
		frame, err = framer.ReadFrame()
		switch f := frame.(type) {
		case *http2.SettingsFrame:
			if !f.IsAck() {
				err = framer.WriteSettingsAck()
			}
		case *http2.HeadersFrame:
			err = framer.WriteHeaders(http2.HeadersFrameParam{StreamID: f.StreamID, BlockFragment: refusalHeaders(),
				EndStream: true, EndHeaders: true})
		}
	}
}

func refusalHeaders() []byte {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, field := range [][2]string{
		{":status", "200"},
		{"content-type", "application/grpc"},
		{"grpc-status", strconv.Itoa(int(codes.Unauthenticated))},
		{"grpc-message", "the node requires TLS, and this connection is plaintext: " +
			"connect with the cluster's CA certificate (--certs-dir or --ca-cert)"},
	} {
		// A bytes.Buffer does not fail. Sensitive keeps the field out of the peer's table.
		_ = encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1], Sensitive: true})
	}
	return block.Bytes()
}

func refuseHTTP(conn io.ReadWriter) {
	const body = "this port requires TLS: use https://\n"
	fmt.Fprintf(conn, "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n"+
		"Connection: close\r\n\r\n%s", len(body), body)
}
