package soak

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// Indexes in correctOrders.
const (
	firstOrder = iota
	expiredOrder
	deadOrder
	lastOrder
	scheduledOrder
)

func second(n int64) time.Time { return time.Unix(n, 0) }

// correctOrders returns orders of one key without a violation.
func correctOrders() []*Order {
	orders := []*Order{
		firstOrder:     {Started: second(10), Finished: second(11), Read: second(10)},
		expiredOrder:   {Expires: true},
		deadOrder:      {Doomed: true, Started: second(12), Read: second(12), Letters: map[time.Time]bool{second(13): true}},
		lastOrder:      {Started: second(14), Finished: second(15), Read: second(14)},
		scheduledOrder: {Due: second(5), Started: second(6), Finished: second(7), Read: second(6)},
	}

	for i, o := range orders {
		o.Outcome = history.OK
		o.Places = map[history.Place]bool{{Offset: int64(i)}: true}
	}
	return orders
}

func TestCheckOrdersFindsViolations(t *testing.T) {
	for name, c := range map[string]struct {
		doctor func([]*Order, *OrderCounts)
		want   string
	}{
		"none":           {func([]*Order, *OrderCounts) {}, ""},
		"never finished": {func(o []*Order, _ *OrderCounts) { o[lastOrder].Finished = time.Time{} }, history.Lost},
		"never read":     {func(o []*Order, _ *OrderCounts) { o[lastOrder].Read = time.Time{} }, history.Lost},
		"no dead letter": {func(o []*Order, _ *OrderCounts) { o[deadOrder].Letters = nil }, history.Lost},
		"not expired":    {func(_ []*Order, n *OrderCounts) { n.Expired = 0 }, history.Lost},
		"counted lost":   {func(_ []*Order, n *OrderCounts) { n.Lost = 1 }, history.Lost},
		"erased":         {func(_ []*Order, n *OrderCounts) { *n = OrderCounts{Removed: 1} }, ""},
		"two letters":    {func(o []*Order, _ *OrderCounts) { o[deadOrder].Letters[second(20)] = true }, history.Doubled},
		"stored twice":   {func(o []*Order, _ *OrderCounts) { o[lastOrder].Places[history.Place{}] = true }, history.Doubled},
		"refused":        {func(o []*Order, _ *OrderCounts) { o[lastOrder].Outcome = history.Rejected }, history.Refused},
		"overtaken":      {func(o []*Order, _ *OrderCounts) { o[firstOrder].Finished = second(20) }, history.Reordered},
		"read too soon":  {func(o []*Order, _ *OrderCounts) { o[lastOrder].Read = second(9) }, history.Reordered},
		"before its due": {func(o []*Order, _ *OrderCounts) { o[scheduledOrder].Due = second(10) }, Early},
		"maybe stored":   {func(o []*Order, _ *OrderCounts) { o[firstOrder] = &Order{Outcome: history.Unknown} }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			orders := correctOrders()
			counts := OrderCounts{Expired: 1}
			c.doctor(orders, &counts)
			wantViolation(t, CheckOrders(orders, counts), c.want)
		})
	}
}
