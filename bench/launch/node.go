package launch

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Node is a broker with its addresses, as HOST:PORT. An empty address means that the broker does not listen there.
type Node struct {
	ID     string `json:"id"`
	Client string `json:"client"`
	Peer   string `json:"peer"`
	HTTPS  string `json:"https,omitempty"`
	Kafka  string `json:"-"` // no other node needs it, so it may change at each start

	BehindRelay string `json:"behind_relay,omitempty"` // the node's real peer address if Peer is a relay
}

// ReserveNodes reserves a client port and a peer port of host for each node.
func (p *Ports) ReserveNodes(host string, ids []string) (nodes []Node, err error) {
	for _, id := range ids {
		n := Node{ID: id}
		for _, address := range []*string{&n.Client, &n.Peer} {
			if *address, err = p.Reserve(host); err != nil {
				return nil, err
			}
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// Settings returns the node's ID and addresses, by configuration key. If all has several nodes, they form a cluster.
func (n Node) Settings(all []Node) map[string]string {
	s := map[string]string{"node.id": n.ID, "listen.client": n.Client, "listen.peer": cmp.Or(n.BehindRelay, n.Peer),
		"listen.https": n.HTTPS, "listen.kafka": n.Kafka}
	if len(all) > 1 {
		var join []string
		for _, m := range all {
			join = append(join, m.ID+"@"+m.Peer)
		}
		s["cluster.bootstrap_expect"] = strconv.Itoa(len(all))
		s["cluster.join"] = strings.Join(join, ",")
	}
	return s
}

// FormatSettings returns settings as the text of a configuration file.
func FormatSettings(settings map[string]string) (text []byte) {
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		text = fmt.Appendf(text, "%s: %q\n", key, settings[key])
	}
	return text
}
