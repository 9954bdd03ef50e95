package page

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/protocol"
)

type groupRow = *manage.GroupSummary

// groupOrders compare groups by each column of the list, the lowest first.
var groupOrders = map[string]func(a, b groupRow) int{
	"name":     func(a, b groupRow) int { return cmp.Compare(a.Name, b.Name) },
	"waiting":  func(a, b groupRow) int { return cmp.Compare(a.Waiting, b.Waiting) },
	"running":  func(a, b groupRow) int { return cmp.Compare(a.Running, b.Running) },
	"retrying": func(a, b groupRow) int { return cmp.Compare(a.Retrying, b.Retrying) },
	"dead":     func(a, b groupRow) int { return cmp.Compare(a.Dead, b.Dead) },
	"oldest":   func(a, b groupRow) int { return cmp.Compare(a.AgeMs, b.AgeMs) },

	// The largest backlog without a worker comes first.
	"members": func(a, b groupRow) int {
		return cmp.Or(cmp.Compare(a.Members, b.Members), cmp.Compare(b.Lag.Records, a.Lag.Records))
	},
}

type groupsPage struct {
	list[groupRow]
	Survey      *manage.GroupSurvey
	Trouble     protocol.TroubleKind // if set, only the groups with this trouble are listed
	Sort        string               // a key of groupOrders; with a minus before it, the highest come first
	First, Last int                  // the numbers of the rows, from 1
	Previous    string               // the URL of the page before; "" on the first page
}

// loadGroups measures and sorts all groups that match the search, and lists one page of them.
func loadGroups(req *pageRequest) (any, error) {
	p := &groupsPage{Sort: cmp.Or(req.Query("sort"), "name")}
	p.Search = req.Query("q")

	column, descending := strings.CutPrefix(p.Sort, "-")
	compare := groupOrders[column]
	if compare == nil {
		return nil, apierror.Invalid("groups cannot be sorted by %.40q; use name, members, waiting, running, retrying, "+
			"dead or oldest, with a minus before it for the highest first", p.Sort)
	}

	p.Trouble = protocol.TroubleKind(req.Query("trouble"))
	if p.Trouble != "" && !slices.Contains(protocol.TroubleKinds(), p.Trouble) {
		return nil, apierror.Invalid("groups cannot be filtered by the health issue %.40q; use one of %q",
			p.Trouble, protocol.TroubleKinds())
	}

	skip, err := req.Int("skip", 0, 0, math.MaxInt)
	if err != nil {
		return nil, err
	}

	req.updateLive()
	p.Survey, err = req.Session.SurveyGroups(req.ctx, matcher(p.Search))
	if err != nil {
		return nil, err
	}

	if p.Trouble != "" {
		p.Survey.Groups = slices.DeleteFunc(p.Survey.Groups, func(g groupRow) bool { return !g.Has(p.Trouble) })
	}

	// Equal groups stay in the order of their names, so that an update does not move them.
	all := p.Survey.Groups
	slices.SortStableFunc(all, func(a, b groupRow) int {
		if descending {
			return compare(b, a)
		}
		return compare(a, b)
	})

	// Groups may have been removed since the link was made. The last page then takes the place of an empty one.
	if skip >= len(all) {
		skip = max(len(all)-1, 0) / listRows * listRows
	}

	p.First = skip + 1
	p.Last = min(skip+listRows, len(all))
	p.Rows = all[skip:p.Last]

	if skip > 0 {
		p.Previous = link("groups", "q", p.Search, "trouble", p.Trouble, "sort", p.Sort, "skip", max(skip-listRows, 0))
	}
	if p.Last < len(all) {
		p.Next = link("groups", "q", p.Search, "trouble", p.Trouble, "sort", p.Sort, "skip", p.Last)
	}
	return p, nil
}

// sortHeading is the heading of a column by which a list can be sorted.
type sortHeading struct {
	Title, Class, URL string
	Order             string // the value of aria-sort; "" if the list is sorted by another column
}

// Heading returns a heading whose first click sorts as given, and whose second click reverses that.
func (p *groupsPage) Heading(title, sort, class string) sortHeading {
	h := sortHeading{Title: title, Class: class}
	switch column := strings.TrimPrefix(sort, "-"); p.Sort {
	case column:
		h.Order = "ascending"
		sort = "-" + column
	case "-" + column:
		h.Order = "descending"
		sort = column
	}

	h.URL = link("groups", "q", p.Search, "trouble", p.Trouble, "sort", sort)
	return h
}
