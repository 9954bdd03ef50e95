package kafka

import (
	"crypto/tls"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

// Bounds of reportLimit, whose connections count against no other limit. Clients send their first request right after
// the handshake, so few wait at once.
const (
	overLimitMax     = 256
	overLimitTimeout = time.Second
)

// reportLimit tells a client that its connection exceeds a limit, because a closed connection alone looks like a
// network fault. Clients begin with ApiVersions. After an error in it they report the code and connect again, whereas
// an error in Metadata would also fail the work on their other connections.
func (s *Server) reportLimit(t *tls.Conn, limit string) {
	select {
	case s.overLimit <- struct{}{}:
		defer func() { <-s.overLimit }()
	default:
		return
	}

	t.SetDeadline(time.Now().Add(overLimitTimeout))
	for {
		h, ok := skipAPIVersions(t)
		if !ok {
			return
		}

		response := unsupportedAPIVersions()
		if h.version <= apiVersionsMax {
			response = &kmsg.ApiVersionsResponse{Version: h.version, ErrorCode: limitCode(limit, h.version)}
		}

		// The loop goes on, because a client may ask again with an older version.
		if _, err := t.Write(appendAnswer(nil, h.correlation, response)); err != nil {
			return
		}
	}
}

// limitCode returns a retriable code, because franz-go fails its buffered records after any other. The exception is
// for kafka-go, which sends version 0: its reader hides retriable codes, so it gets one only for a limit that passes.
func limitCode(limit string, version int16) int16 {
	if version == 0 && limit != "connects_per_second" {
		return api.PolicyViolation
	}
	return api.ThrottlingQuotaExceeded
}

// skipAPIVersions reads the next request without decoding it. ok is false unless that is a complete ApiVersions.
func skipAPIVersions(r io.Reader) (_ header, ok bool) {
	var b [headerBytes]byte
	_, err := io.ReadFull(r, b[:])
	h := parseHeader(b)
	if err != nil || h.key != kmsg.ApiVersions || h.version < 0 || h.bodyBytes > apiVersionsBytesMax {
		return h, false
	}

	_, err = io.CopyN(io.Discard, r, h.bodyBytes)
	return h, err == nil
}
