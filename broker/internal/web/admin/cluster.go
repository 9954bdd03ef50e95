package admin

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
)

func clusterCalls() []api.Call {
	const path = "/v1/cluster"
	return []api.Call{
		jsonCall(getCluster, api.Call{Name: "getCluster", Method: "GET", Keeps: apierror.KeepsMemory, Path: path,
			Right: "observe", NoQuorum: true,
			Summary: "Show the state of each node, even without a quorum"}),
		jsonBodyCall(addMember, api.Call{Name: "addMember", Method: "PUT", Keeps: apierror.KeepsChange,
			Path: path + "/members/{node}", Right: "admin",
			Summary: "Add a node, or change its address",
			Example: api.Example{Path: path + "/members/n4", Body: `{"address":"127.0.0.1:7451"}`}}),
		jsonCall(removeMember, api.Call{Name: "removeMember", Method: "DELETE", Keeps: apierror.KeepsChange,
			Path:  path + "/members/{node}",
			Right: "admin", Summary: "Remove a node permanently", Example: api.Example{Path: path + "/members/n4"},
			Params: []api.Param{{Name: "force", Type: api.Boolean,
				Doc: "Remove the node even if the cluster becomes unavailable until other nodes return."}}}),
		jsonCall(replaceMember, api.Call{Name: "replaceMember", Method: "POST", Keeps: apierror.KeepsChange,
			Path:  path + "/members/{node}/replace",
			Right: "admin", Summary: "Replace a member's lost disk with an empty one",
			Example: api.Example{Path: path + "/members/n4/replace"}}),
		jsonBodyCall(transferLeader, api.Call{Name: "transferLeader", Method: "POST", Keeps: apierror.KeepsChange,
			Path:  path + "/transfer-leader",
			Right: "admin", Summary: "Transfer leadership", Example: api.Example{Body: `{"node":"n2"}`}}),
		jsonCall(acceptClock, api.Call{Name: "acceptClock", Method: "POST", Keeps: apierror.KeepsChange,
			Path:  path + "/accept-clock",
			Right: "admin", Summary: "Advance log time to the node clocks after a shutdown of more than 7 days"}),
		jsonBodyCall(finalizeUpgrade, api.Call{Name: "finalizeUpgrade", Method: "POST", Keeps: apierror.KeepsChange,
			Path:  path + "/finalize-upgrade",
			Right: "admin", Summary: "Raise the cluster version",
			Example: api.Example{Body: fmt.Sprintf(`{"version":%d}`, format.Latest)}}),
	}
}

func getCluster(r *api.Request) (*protocol.Cluster, error) {
	return askUnconverted[*protocol.Cluster](r, &protocol.ClusterStatus{})
}

type newMember struct {
	Address string `json:"address" doc:"The node's peer address, as HOST:PORT."`
	Standby bool   `json:"standby,omitempty" doc:"A standby never votes. An existing voter stops voting."`
}

func addMember(r *api.Request, body *newMember) (done, error) {
	return change(r, &protocol.MemberJoin{Node: r.PathValue("node"), Address: body.Address, Standby: body.Standby})
}

func removeMember(r *api.Request) (done, error) {
	force, err := r.Bool("force")
	if err != nil {
		return done{}, err
	}
	return change(r, &protocol.MemberRemove{Node: r.PathValue("node"), Force: force})
}

func replaceMember(r *api.Request) (done, error) {
	return change(r, &protocol.MemberReplace{Node: r.PathValue("node")})
}

type newLeader struct {
	Node string `json:"node,omitempty" doc:"Default: the node with the most up-to-date log."`
}

func transferLeader(r *api.Request, body *newLeader) (done, error) {
	return change(r, &protocol.LeaderTransfer{Node: body.Node})
}

func acceptClock(r *api.Request) (done, error) { return change(r, &protocol.ClockAccept{}) }

type newVersion struct {
	Version uint8 `json:"version" doc:"At most the cluster_version_max of every member."`
}

func finalizeUpgrade(r *api.Request, body *newVersion) (done, error) {
	return change(r, &protocol.UpgradeFinalize{Version: body.Version})
}
