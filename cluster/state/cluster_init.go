package state

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// Init sets the id of the cluster. It is the first command of a new cluster. Repeating it with the same id changes
// nothing; another id is a conflict.
type Init struct {
	ClusterID string
	Number    uint16                // random, 1 to ClusterNumberMax: it decides where ids start
	Version   format.ClusterVersion // the version that the cluster begins with
}

func (c *Init) fields(f *codec.Fields) {
	codec.Str(f, &c.ClusterID, clusterIDBytesMax)
	codec.UintMax(f, &c.Number, ClusterNumberMax)
	codec.Uint(f, &c.Version)
}

func (m *Machine) onInit(c *Init, _ *Effects) Result {
	switch {
	case c.ClusterID == "":
		return Result{Status: StatusInvalid, Text: "the cluster id is empty"}
	case m.next.clusterID == "":
		m.next.clusterID = c.ClusterID
		m.next.setClusterNumber(c.Number)
		m.raiseClusterVersion(c.Version)
	case m.next.clusterID != c.ClusterID:
		return Result{Status: StatusConflict, Text: "this is cluster " + m.next.clusterID + " already"}
	}
	return Result{Status: StatusOK}
}
