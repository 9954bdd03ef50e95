package admin

import (
	"encoding/json"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
)

const (
	pageToken    = "page token"
	pageItemsMax = 1_000
)

var (
	pageParam  = api.Param{Name: "page", Doc: "The next field of the previous response."}
	limitParam = api.Param{Name: "limit", Type: api.Integer, Doc: "The maximum number of items, from 1 to 1000."}
)

// page is a part of a list.
type page[T any] struct {
	Items []T    `json:"items"`
	Next  string `json:"next,omitempty" doc:"The value for the page parameter. Omitted on the last page."`
}

// readPage returns the parameter limit. If the request has a page token, it decodes the token's payload into position.
func readPage(r *api.Request, position any) (limit uint32, err error) {
	if text := r.Query(pageParam.Name); text != "" {
		if err := parseToken(r, pageKind(r), text, position); err != nil {
			return 0, err
		}
	}
	n, err := r.Int(limitParam.Name, pageItemsMax, 1, pageItemsMax)
	return uint32(n), err
}

// pageOf makes a page. If there are more items, after returns the position that follows the last one.
func pageOf[T any](r *api.Request, items []T, more bool, after func(last *T) any) page[T] {
	p := page[T]{Items: items}
	if more && len(items) > 0 {
		p.Next = token(r, pageKind(r), after(&items[len(items)-1]))
	}
	return p
}

// pageKind returns the token kind for page tokens. It names the path, so a token is valid only for its own list.
func pageKind(r *api.Request) string { return pageToken + " of " + r.URL.Path }

// token makes a token whose payload is v in JSON. v holds only strings and numbers, so encoding cannot fail.
func token(r *api.Request, kind string, v any) string {
	payload, _ := json.Marshal(v)
	return r.Token(kind, payload)
}

func parseToken(r *api.Request, kind, text string, v any) error {
	payload, err := r.ParseToken(kind, text)
	if err == nil && json.Unmarshal(payload, v) != nil {
		return apierror.Invalid("the %s was changed; send it back exactly as you got it", kind)
	}
	return err
}
