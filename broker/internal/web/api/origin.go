package api

import (
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

var errCrossOrigin = apierror.New(protocol.CodeDenied,
	"a browser sent this request for another website, which may only link to the web page")

// refusesOrigin reports whether a browser has sent a request for another website, other than a link to a page. Reads
// are refused, too. The website could not see the answer, but it could time it: a read with key and wait ends at once
// only if the key exists.
func (rt *Router) refusesOrigin(r *Request) bool {
	isLink := r.Header.Get("Sec-Fetch-Dest") == "document" && r.call.isPage()
	return rt.origins.Check(r.Request) != nil || strings.HasSuffix(r.Header.Get("Sec-Fetch-Site"), "-site") && !isLink
}
