package page

import "github.com/waxwing-mq/waxwing/broker/internal/manage"

func loadGroups(req *pageRequest) (any, error) {
	req.updateLive()
	p := &list[manage.GroupLag]{Search: req.Query("q")}
	req.Session.GroupLags(req.Query("after"), matcher(p.Search), func(g manage.GroupLag) bool {
		// The page also ends before a group whose lag was measured only in part. The next page starts with that group, and
		// measures it again.
		if len(p.Rows) == listRows || len(p.Rows) > 0 && !g.Complete {
			p.Next = link("groups", "q", p.Search, "after", p.Rows[len(p.Rows)-1].Name)
			return false
		}
		p.Rows = append(p.Rows, g)
		return true
	})
	return p, nil
}
