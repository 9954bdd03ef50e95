package integration

import (
	"errors"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestGroupsGetNoDeepPatterns(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		groups := q.as("stranger").Groups()
		spec := func(patterns ...string) client.GroupSpec { return client.GroupSpec{Topics: patterns} }
		deep := "g" + strings.Repeat(".x", 15) + ".*"

		q.must(groups.Create(ctx, "g.new", spec(strings.Replace(deep, ".x", "", 1)), client.Earliest()))
		_, created := groups.Create(ctx, "g.deep", spec(deep), client.Earliest())
		_, altered := groups.Alter(ctx, "g.new", spec(deep))
		if !errors.Is(created, client.ErrInvalid) || !errors.Is(altered, client.ErrInvalid) {
			q.Errorf("got %v and %v, want two refusals", created, altered)
		}

		// This group is from an earlier release.
		_, _, err := q.cluster.Leader().Replica.ProposeAndWait(ctx,
			state.Encode(&state.CreateGroup{Name: "g.old", Spec: spec(deep)}))
		q.must(nil, err)
		q.must(groups.Alter(ctx, "g.old", spec(deep, "g.>")))
		q.must(nil, groups.Delete(ctx, "g.old"))
	})
}
