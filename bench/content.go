package bench

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"
)

// Content is what payloads consist of, after their stamp.
type Content string

// Contents.
const (
	Random Content = "random"
	JSON   Content = "json" // orders of a shop, each with its own IDs and amounts
	Logs   Content = "logs" // lines of a web server's log
)

var contents = []Content{JSON, Logs, Random}

// generate returns at least n bytes.
func (c Content) generate(r *rand.Rand, n int) []byte {
	b := make([]byte, 0, n+2048)
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for len(b) < n {
		if c == Random {
			b = binary.LittleEndian.AppendUint64(b, r.Uint64())
			continue
		}

		now = now.Add(time.Duration(r.IntN(50)) * time.Millisecond)
		if c == JSON {
			b = appendOrder(b, r, now.Format(time.RFC3339Nano))
		} else {
			b = appendLogLine(b, r, now.Format(time.RFC3339Nano))
		}
	}

	return b
}

func appendOrder(b []byte, r *rand.Rand, now string) []byte {
	b = fmt.Appendf(b, `{"order_id":"%016x%016x","created_at":%q,"status":%q,"trace_id":"%016x%016x",`,
		r.Uint64(), r.Uint64(), now, oneOf(r, "created", "paid", "shipped", "returned"), r.Uint64(), r.Uint64())
	b = fmt.Appendf(b, `"payment":{"token":"%016x%016x","signature":"%016x%016x%016x%016x"},`,
		r.Uint64(), r.Uint64(), r.Uint64(), r.Uint64(), r.Uint64(), r.Uint64())
	b = fmt.Appendf(b, `"customer":{"id":%d,"email":"%s%d@example.org","city":%q,"postal_code":"%05d"},"items":[`,
		r.IntN(1e8), oneOf(r, "ana", "chen", "ivan", "maria", "omar", "yuki"), r.IntN(1e4),
		oneOf(r, "Berlin", "Lagos", "Lima", "Osaka", "Pune", "Toronto"), r.IntN(1e5))
	for range 2 + r.IntN(4) {
		b = fmt.Appendf(b, `{"sku":"%08X","name":"%s %s","quantity":%d,"unit_price":{"cents":%d,"currency":"EUR"},`+
			`"warehouse":"eu-central-%d","gift_wrap":%t},`, r.Uint32(), oneOf(r, "red", "large", "wooden", "folding"),
			oneOf(r, "chair", "lamp", "table", "shelf", "mirror"), 1+r.IntN(5), r.IntN(1e5), r.IntN(4), r.IntN(9) == 0)
	}
	return append(b[:len(b)-1], "]}\n"...)
}

func appendLogLine(b []byte, r *rand.Rand, now string) []byte {
	return fmt.Appendf(b, "%s INFO http: request completed method=%s path=/api/v1/%s/%d status=%s bytes=%d took=%dms "+
		"remote=10.0.%d.%d:%d request_id=%016x\n", now, oneOf(r, "GET", "GET", "POST", "PUT"),
		oneOf(r, "orders", "users", "products", "carts"), r.IntN(1e6), oneOf(r, "200", "200", "200", "304", "404"),
		r.IntN(1e4), r.IntN(300), r.IntN(16), r.IntN(256), r.IntN(1<<16), r.Uint64())
}

func oneOf(r *rand.Rand, list ...string) string { return list[r.IntN(len(list))] }
