package web

import (
	"slices"

	"github.com/waxwing-mq/waxwing/web/api"
)

// Calls returns the table of calls, for one server.
func Calls() []api.Call {
	return api.WithDocument(slices.Concat[[]api.Call]())
}
