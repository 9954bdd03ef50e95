package page

import "github.com/waxwing-mq/waxwing/broker/internal/manage"

func loadGroups(v *visit) (any, error) {
	v.updateLive()
	p := &list[manage.GroupLag]{Search: v.Query("q")}
	v.Session.GroupLags(v.Query("after"), matcher(p.Search), func(g manage.GroupLag) bool {
		if len(p.Rows) == listRows || len(p.Rows) > 0 && !g.Complete { // the next page measures it again
			p.Next = link("groups", "q", p.Search, "after", p.Rows[len(p.Rows)-1].Name)
			return false
		}
		p.Rows = append(p.Rows, g)
		return true
	})
	return p, nil
}
