package api

import (
	"bufio"
	"io"
	"net/http"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

// windowBytesMax is the largest window of zstd in HTTP (RFC 9659).
const windowBytesMax = 8 << 20

var errEncoding = apierror.Rejected(protocol.CodeUnsupported,
	"this Content-Encoding is not supported; send the body as it is, or compress it once with gzip or zstd")

// coding is a value of Content-Encoding.
type coding struct {
	open        func(io.Reader) (io.ReadCloser, error) // nil if the body is not compressed
	memoryBytes int                                    // the most memory that the decoder needs
}

var (
	gzipEncoding = coding{func(r io.Reader) (io.ReadCloser, error) { return gzip.NewReader(r) }, 64 << 10}
	encodings    = map[string]coding{"": {}, "identity": {}, "gzip": gzipEncoding, "x-gzip": gzipEncoding,
		"zstd": {openZstd, windowBytesMax + 2<<20}}
)

func encodingOf(h http.Header) (coding, bool) {
	e, ok := encodings[strings.ToLower(strings.Join(h.Values("Content-Encoding"), ","))]
	return e, ok
}

// openZstd decodes on the goroutine of its caller. A panic on a goroutine of the library would end the process.
func openZstd(r io.Reader) (io.ReadCloser, error) {
	// The decoder reads headers a few bytes at a time, and each read of an HTTP/2 body is costly.
	d, err := zstd.NewReader(bufio.NewReader(r), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(windowBytesMax))
	if err != nil {
		return nil, err
	}
	return d.IOReadCloser(), nil
}

// readAll decodes a body of unknown size. It returns an *http.MaxBytesError if the body has more than bytesMax bytes,
// before or after decoding.
func (c coding) readAll(body io.ReadCloser, bytesMax int) ([]byte, error) {
	body = http.MaxBytesReader(nil, body, int64(bytesMax))
	if c.open == nil {
		return io.ReadAll(body)
	}
	plain, err := c.open(body)
	if err != nil {
		return nil, err
	}
	defer plain.Close()
	return io.ReadAll(http.MaxBytesReader(nil, plain, int64(bytesMax)))
}
