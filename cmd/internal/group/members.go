package group

import (
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/adminjson"
)

// showMembers prints a group with its lag and its members.
func showMembers(a *cli.App, i *client.GroupInfo) error {
	g, lag := groupOf(i), adminjson.LagOf(&i.GroupInfo)
	g["lag"] = lag
	if i.LeasesKnown {
		g["members"] = adminjson.GroupMembersOf(i.InFlight, i.MemberCount, i.Members)
	}
	if a.Flags.Output == "json" {
		return a.PrintJSON(g)
	}
	if i.Kafka {
		return showKafkaGroup(a, i, lag)
	}
	if err := showGroup(a, i); err != nil {
		return err
	}
	a.Infof("kind native")
	a.Infof("%s", describe(i))
	showLag(a, lag)
	if !i.LeasesKnown {
		a.Infof("members are unknown, because the leader did not answer")
		return nil
	}
	a.Infof("%d members hold %d records", i.MemberCount, i.InFlight)
	for _, m := range i.Members {
		a.Infof("%s on %s holds %d", m.Identity, m.Node, m.Held)
	}
	return nil
}

func showLag(a *cli.App, lag *adminjson.Lag) {
	a.Infof("lag: %d records, the oldest is %v old", lag.Records,
		time.Duration(lag.Seconds*float64(time.Second)).Round(time.Millisecond))
}

// describe lists the settings that are set.
func describe(i *client.GroupInfo) string {
	var words []string
	for _, s := range i.Spec.Settings() {
		if text := setting(s).String(); text != "" {
			words = append(words, s.Flag+" "+text)
		}
	}
	if i.Paused {
		words = append(words, "paused")
	}
	return strings.Join(words, ", ")
}
