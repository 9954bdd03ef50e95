package web

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/web/admin"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/broker/internal/web/page"
	"github.com/waxwing-mq/waxwing/broker/internal/web/records"
	"github.com/waxwing-mq/waxwing/broker/internal/web/take"
)

// Calls returns the table of all API calls and web pages. Each server needs its own table, because some handlers keep
// state.
func Calls() []api.Call {
	return api.WithDocument(slices.Concat(admin.Calls(), records.Calls(), take.Calls(), page.Calls()))
}
