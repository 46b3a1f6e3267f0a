package backup

import "github.com/klauspost/compress/zstd"

// zstdBlockBytes is the most that a block of a zstd frame holds (RFC 8878, section 3.1.1.2).
const zstdBlockBytes = 128 << 10

// compressor writes zstd frames. It is safe for concurrent use.
type compressor struct{ encoder *zstd.Encoder }

func newCompressor() compressor {
	encoder, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderCRC(false),
		zstd.WithEncoderConcurrency(uploadsMax)) // fails only for invalid options
	return compressor{encoder}
}

// compress appends a frame to dst. Values that are already compressed or encrypted would cost more CPU than all else
// that a backup does, for nothing. So data is stored as it is if a sample shrinks by less than a fifth.
func (c compressor) compress(dst, data []byte) []byte {
	if len(data) >= 4*zstdBlockBytes {
		sample := data[len(data)/2:][:zstdBlockBytes]
		if size := len(c.encoder.EncodeAll(sample, dst)) - len(dst); size > len(sample)-len(sample)/5 {
			return appendRawFrame(dst, data)
		}
	}
	return c.encoder.EncodeAll(data, dst)
}

// appendRawFrame appends a frame of uncompressed blocks. data must not be empty.
func appendRawFrame(dst, data []byte) []byte {
	header := zstd.Header{SingleSegment: true, HasFCS: true, FrameContentSize: uint64(len(data))}
	dst, _ = header.AppendTo(dst) // never fails
	for len(data) > 0 {
		size := min(len(data), zstdBlockBytes)
		block := size << 3 // bits 1 and 2 are the type, which is 0, and bit 0 marks the last block
		if size == len(data) {
			block |= 1
		}
		dst = append(append(dst, byte(block), byte(block>>8), byte(block>>16)), data[:size]...)
		data = data[size:]
	}
	return dst
}

func decompress(data []byte) ([]byte, error) {
	d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(fileBytesMax))
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return d.DecodeAll(data, nil)
}
