package web_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func purgeAndRemove(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	const (
		name   = "orders.old"
		show   = "topic?name=" + name
		purge  = "delete?op=purge&topic=" + name
		remove = "delete?op=remove&topic=" + name
	)

	s.Publish(name, pagetest.Orders(3)...)
	see(t, get(s.Client("billing"), show), 200, "!Remove the topic")
	form := see(t, get(ops, purge), 200, "Records to delete: 3.", "billing has not finished: up to 3", "no archive")
	incarnation := find(form, `name="incarnation" value="(.*?)"`)[0]

	see(t, post(ops, purge, "name", "orders.eu", "incarnation", incarnation), 400, "nothing was deleted")
	see(t, post(ops, purge, "name", name, "incarnation", "0"), 400, "open it again")
	see(t, get(ops, show), 200, "Records 3 In/s", "Remove the topic")

	see(t, post(ops, purge, "name", name, "incarnation", incarnation), 200, "This topic has no records")
	see(t, post(ops, remove, "name", name, "incarnation", incarnation), 200)
	see(t, get(ops, show), 404)

	// A form that was left open does not apply to the next topic with this name.
	s.Topic(name, client.TopicSpec{})
	see(t, post(ops, purge, "name", name, "incarnation", incarnation), 409)
	see(t, post(ops, remove, "name", name, "incarnation", incarnation), 409)

	s.Topic("ledger", client.TopicSpec{Protected: true})
	see(t, get(ops, "topic?name=ledger"), 200, "!Remove the topic")
	see(t, get(ops, "delete?op=remove&topic=ledger"), 409, "protected", "!To confirm")
}
