package web

import (
	"slices"

	"github.com/waxwing-mq/waxwing/web/admin"
	"github.com/waxwing-mq/waxwing/web/api"
	"github.com/waxwing-mq/waxwing/web/page"
	"github.com/waxwing-mq/waxwing/web/records"
	"github.com/waxwing-mq/waxwing/web/take"
)

// Calls returns the table of calls, for one server.
func Calls() []api.Call {
	return api.WithDocument(slices.Concat(admin.Calls(), records.Calls(), take.Calls(), page.Calls()))
}
