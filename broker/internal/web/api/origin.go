package api

import (
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

var errCrossOrigin = apierror.New(protocol.CodeDenied,
	"a browser sent this request for another website, which may only link to the web UI")

// refusesOrigin reports whether a browser has sent the request on behalf of another website. Only following a link to a
// web page is allowed. Reads are refused, too. The website could not see the answer, but it could time it: a read with
// the parameters key and wait ends at once only if the key exists.
func (rt *Router) refusesOrigin(r *Request) bool {
	isLink := r.Header.Get("Sec-Fetch-Dest") == "document" && r.call.isPage()
	fromOtherSite := strings.HasSuffix(r.Header.Get("Sec-Fetch-Site"), "-site") // cross-site or same-site
	return rt.origins.Check(r.Request) != nil || fromOtherSite && !isLink
}
