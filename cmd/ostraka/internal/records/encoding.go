package records

import (
	"bytes"
	"compress/bzip2"
	"compress/flate"
	"compress/gzip"
	"errors"
	"hash/crc32"
	"io"
	"regexp"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
	"golang.org/x/text/transform"
)

const (
	utf8BOM = "\xef\xbb\xbf"
	// encodingBytes is the name of the encoding that takes bytes as they are.
	encodingBytes = "bytes"
)

// openText returns the input decompressed and, unless it is taken as bytes, converted to UTF-8.
func openText(r io.Reader, o ReadOptions) (*input, error) {
	in := newInput(r, o.LineBytesMax)
	switch head := in.head(); {
	case bytes.HasPrefix(head, []byte("\x1f\x8b")):
		unpacked, err := gzip.NewReader(in)
		if err != nil {
			return nil, damaged("gzip", err)
		}
		in = newInput(decompressor{"gzip", unpacked}, in.max)
	case bzip2Magic.Match(head):
		in = newInput(decompressor{"bzip2", bzip2.NewReader(in)}, in.max)
	}
	if o.Encoding != encodingBytes {
		charset, err := charsetOf(in.head(), o.Encoding)
		if err != nil {
			return nil, err
		}
		if charset != nil {
			in = newInput(transform.NewReader(in, newStrictDecoder(charset)), in.max)
		}
	}
	if bytes.HasPrefix(in.head(), []byte(utf8BOM)) { // it counts as bytes, but begins no line
		in.at = Position{Offset: int64(len(utf8BOM)), CRC: crc32.Checksum([]byte(utf8BOM), castagnoli)}
		in.buf = in.buf[len(utf8BOM):]
	}
	return in, nil
}

// head is the beginning of the input: what has arrived by the end of its first line, up to a bound.
func (in *input) head() []byte {
	const bytesMin, bytesMax = 4, 4096
	in.has(bytesMin)
	for len(in.buf) < bytesMax && !bytes.ContainsAny(in.buf, "\r\n") && in.has(len(in.buf)+1) {
	}
	return in.buf[:min(len(in.buf), bytesMax)]
}

var bzip2Magic = regexp.MustCompile(`^BZh[1-9]1AY&SY`)

// decompressor explains the errors of a compressed stream.
type decompressor struct {
	name string
	r    io.Reader
}

func (d decompressor) Read(b []byte) (int, error) {
	n, err := d.r.Read(b)
	return n, damaged(d.name, err)
}

func damaged(compression string, err error) error {
	_, badFlate := errors.AsType[flate.CorruptInputError](err)
	_, badBzip2 := errors.AsType[bzip2.StructuralError](err)
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fileErrorf("copy or download the file again", "the %s data is truncated", compression)
	case badFlate, badBzip2, errors.Is(err, gzip.ErrChecksum), errors.Is(err, gzip.ErrHeader):
		return fileErrorf("records imported so far may be wrong: import an intact copy, without --resume",
			"the %s data is corrupt (%v)", compression, err)
	}
	return err
}

var (
	utf16LE = unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	utf16BE = unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)
)

// byteOrderMarks are tried in order: that of UTF-32LE begins with that of UTF-16LE.
var byteOrderMarks = []struct {
	mark    string
	charset encoding.Encoding
}{
	{utf8BOM, nil},
	{"\xff\xfe\x00\x00", utf32.UTF32(utf32.LittleEndian, utf32.IgnoreBOM)},
	{"\x00\x00\xfe\xff", utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM)},
	{"\xff\xfe", utf16LE},
	{"\xfe\xff", utf16BE},
}

// charsetOf returns the encoding to convert from, or nil for none. A byte order mark overrides the named one.
func charsetOf(head []byte, name string) (encoding.Encoding, error) {
	for _, bom := range byteOrderMarks {
		if bytes.HasPrefix(head, []byte(bom.mark)) {
			return bom.charset, nil
		}
	}
	if err := refuseBinaryFormat(head); err != nil {
		return nil, err
	}
	if name != "" {
		return namedCharset(name)
	}
	if charset := unmarkedUTF16(head); charset != nil {
		return charset, nil
	}
	if looksBinary(head) {
		return nil, fileErrorf("import reads CSV, TSV and JSON; if it is one of them, name its encoding with "+
			"--encoding (bytes: no conversion)", "the input is binary data, not text")
	}
	return nil, nil
}

func namedCharset(name string) (encoding.Encoding, error) {
	charset, err := htmlindex.Get(name)
	switch {
	case err != nil || charset == encoding.Replacement:
		return nil, usageErrorf("use a name such as utf-16le, windows-1252 or shift_jis, or bytes for no conversion",
			"unknown encoding %q", name)
	case charset == unicode.UTF8:
		return nil, nil
	}
	return charset, nil
}

// unmarkedUTF16 recognizes UTF-16 by the zero bytes of the ASCII characters in its first line.
func unmarkedUTF16(head []byte) encoding.Encoding {
	var units, little, big int
	for ; len(head) >= 2; head = head[2:] {
		units++
		switch {
		case head[0] != 0 && head[1] == 0:
			little++
		case head[0] == 0 && head[1] != 0:
			big++
		}
		if units >= 2 && bytes.ContainsAny(head[:2], "\r\n") {
			break
		}
	}
	switch {
	case units >= 2 && little > units/2:
		return utf16LE
	case units >= 2 && big > units/2:
		return utf16BE
	}
	return nil
}

// looksBinary: it is not UTF-8, has control bytes throughout as compressed or random data does, and does not begin
// with a line of text, such as a header above binary values.
func looksBinary(head []byte) bool {
	controls := func(b []byte) (n int) {
		for _, c := range b {
			if c < ' ' && c != '\t' && c != '\n' && c != '\r' {
				n++
			}
		}
		return n
	}
	first, _, _ := bytes.Cut(head, []byte("\n"))
	beginsAsText := len(first) >= len("k,v") && utf8.Valid(first) && controls(first) == 0
	return !beginsAsText && !utf8.Valid(head) && controls(head) > max(4, len(head)/20)
}

// binaryFormats are the files that people most often take for importable, by their magic numbers.
var binaryFormats = []struct {
	offset            int
	magic, name, hint string
}{
	{0, "PK\x03\x04", "a zip archive or a spreadsheet (xlsx, ods)", "save the sheet as CSV, or unzip the archive"},
	{0, "\xd0\xcf\x11\xe0", "an Excel workbook (xls)", "save the sheet as CSV"},
	{0, "\x1f\x8b", "compressed twice", "pipe it in: zcat FILE | ostraka import -"},
	{0, "\x28\xb5\x2f\xfd", "compressed with zstd", "pipe it in: zstd -dc FILE | ostraka import -"},
	{0, "\xfd7zXZ\x00", "compressed with xz", "pipe it in: xz -dc FILE | ostraka import -"},
	{0, "\x04\x22\x4d\x18", "compressed with lz4", "pipe it in: lz4 -dc FILE | ostraka import -"},
	{0, "7z\xbc\xaf", "a 7z archive", "extract the file from it"},
	{257, "ustar\x00", "a tar archive", "extract the file from it"},
	{257, "ustar  \x00", "a tar archive", "extract the file from it"},
	{0, "SQLite format 3\x00", "an SQLite database", "export a table as CSV: sqlite3 -csv -header"},
	{0, "PAR1\x15", "a Parquet file", "convert it to CSV or JSON"},
	{0, "%PDF-1.", "a PDF document", "export the data as CSV or JSON"},
	{0, "REDIS00", "a Redis RDB dump", "convert it to CSV or JSON"},
	{16, "\xed\xda\x0c\xed", "an etcd snapshot or bbolt database", hintEtcd},
}

func refuseBinaryFormat(head []byte) error {
	for _, f := range binaryFormats {
		if len(head) > f.offset && bytes.HasPrefix(head[f.offset:], []byte(f.magic)) {
			return fileErrorf(f.hint, "the input is %s, not CSV, TSV or JSON text", f.name)
		}
	}
	return nil
}

// strictDecoder fails on invalid input, which the decoders of x/text replace with U+FFFD: a key would silently become
// another.
type strictDecoder struct {
	transform.Transformer
	// genuine is U+FFFD in the source encoding; empty if that has none.
	genuine []byte
}

func newStrictDecoder(charset encoding.Encoding) strictDecoder {
	genuine, _ := charset.NewEncoder().Bytes([]byte(string(utf8.RuneError)))
	return strictDecoder{charset.NewDecoder(), genuine}
}

func (d strictDecoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	nDst, nSrc, err = d.Transformer.Transform(dst, src, atEOF)
	replacement := []byte(string(utf8.RuneError))
	replaced := bytes.Count(dst[:nDst], replacement)
	if replaced > 0 && (len(d.genuine) == 0 || replaced > bytes.Count(src[:nSrc], d.genuine)) {
		return bytes.Index(dst, replacement), nSrc, fileErrorf(
			"check that the file is complete, and name its encoding with --encoding",
			"bytes that are not valid in the input's encoding")
	}
	return nDst, nSrc, err
}

// checkUTF8 reports a record's text that is not UTF-8, as the Encoding option asks.
func (r *Reader) checkUTF8(text []byte) error {
	switch {
	case r.o.Encoding == encodingBytes || utf8.Valid(text):
	case r.o.Encoding != "":
		return errNotUTF8
	default:
		r.warnOnce("encoding", "%s is not UTF-8 and is stored byte for byte; convert it with --encoding windows-1252 "+
			"(or the file's encoding), or confirm with --encoding bytes", Excerpt(text))
	}
	return nil
}

var errNotUTF8 = errors.New("not UTF-8: name the file's encoding, as in --encoding windows-1252")
