package api

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
)

// IdempotencyParam is the header that Request.IdempotencyKey reads.
var IdempotencyParam = Param{Name: "Idempotency-Key", In: "header",
	Doc: "Deduplicates the request: for ten minutes, a retry with the same key stores nothing again."}

// IdempotencyKey returns the key of a request, or "" if it has none.
func (r *Request) IdempotencyKey() (string, error) {
	keys := r.Header[IdempotencyParam.Name]
	switch {
	case keys == nil:
		return "", nil
	case len(keys) > 1 || keys[0] == "" || len(keys[0]) > idempotency.KeyBytesMax:
		return "", apierror.Invalid("send one %s of 1 to %d bytes", IdempotencyParam.Name, idempotency.KeyBytesMax)
	}
	return keys[0], nil
}
